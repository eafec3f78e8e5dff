# The content of `flotilla dev --demo`. Each repository gets three versions, unless it lists its tags.
teams:
  - {name: base, owner: "@platform"}
  - {name: charts, owner: "@platform"}
  - {name: prod, owner: "@platform", quota: 100MB}
  - {name: ml, owner: "@platform"}
  - {name: shop, owner: owner, quota: 50MB}
  - name: pay
    owner: owner
    quota: 40MB
    document: |
      contact: "#team-pay (sample)"
      rules:
        - {repositories: ["pay/**"], users: [developer], rights: [push]}
        - {repositories: ["pay/**"], users: [leaver], rights: [push, delete, manage]}
        - {repositories: [pay/docs], users: [$all], rights: [pull]}
      immutable:
        - {repositories: ["pay/**"], tags: ["1.*"]}
nearly_full: ml

# No real vulnerability has these ids.
findings:
  log4j: {id: CVE-2099-1001, package: "org.apache.logging.log4j:log4j-core", installed: 2.14.1, fixed: 2.17.1, severity: critical}
  openssl: {id: CVE-2099-1002, package: openssl, installed: 3.0.11, fixed: 3.0.15, severity: high}
  curl: {id: CVE-2099-1003, package: libcurl4, installed: 7.88.1, fixed: 7.88.2, severity: medium}
  zlib: {id: CVE-2099-1004, package: zlib1g, installed: 1.2.13, severity: low}
  lodash: {id: CVE-2099-1005, package: lodash, installed: 4.17.15, fixed: 4.17.21, severity: high}
  numpy: {id: CVE-2099-1006, package: numpy, installed: 1.21.0, severity: medium}

running: ["prod/checkout:1.2.0", "prod/api:1.2.0", "prod/gateway:1.1.0", "prod/web:1.2.0", "pay/reports:1.1.0", "shop/search:1.2.0"]

repositories:
  - {name: base/debian, about: the base image of all teams, tags: ["12", "13"], kind: multi, findings: [zlib]}
  - {name: base/alpine, about: a small base image, tags: ["3.21", "3.22"], kind: multi, kb: 60}
  - {name: base/java, about: a Java runtime, tags: ["17", "21"], kind: multi, kb: 500, findings: [curl, zlib]}
  - {name: base/node, about: a Node.js runtime, tags: ["22", "24"], kind: multi, findings: [openssl]}
  - {name: base/python, about: a Python runtime, tags: ["3.13"], kind: multi}
  - {name: charts/checkout, about: the Helm chart of the checkout, kind: chart}
  - {name: charts/gateway, about: the Helm chart of the gateway, kind: chart}
  - {name: ml/trainer, about: trains the ranking model, kb: 3000, findings: [numpy, curl]}
  - {name: ml/serving, about: serves predictions, kb: 1500, findings: [numpy]}
  - {name: ml/notebook, about: notebooks for analysts, tags: [latest], kb: 2000, unscanned: true}
  - {name: ml/features, about: computes features each night, kb: 700}
  - {name: shop/web, about: the storefront, tags: [pr-11, pr-12, pr-13, pr-14, main], findings: [lodash]}
  - {name: shop/cart, about: shopping carts}
  - {name: shop/search, about: the product search, kb: 600, findings: [log4j, curl]}
  - {name: shop/catalog, about: products and prices, findings: [zlib]}
  - {name: shop/mailer, about: sends order confirmations}
  - {name: shop/images, about: scales product photos, findings: [openssl, zlib]}
  - {name: pay/api, about: the payments API, tags: [pr-201, pr-202, pr-203, pr-204, pr-205, latest, latest], kb: 400}
  - {name: pay/ledger, about: books each payment, kind: multi, signed: true}
  - {name: pay/reports, about: monthly statements, kb: 800, findings: [log4j, openssl]}
  - {name: pay/worker, about: retries failed payments, findings: [curl]}
  - {name: pay/fraud, about: scores each payment, findings: [numpy]}
  - {name: pay/migrations, about: database migrations, kb: 40}
  - {name: pay/docs, about: the public manual of the API, tags: [latest], kb: 80}
  - {name: sandbox/welcome, about: everybody may push to this namespace, tags: [latest], kb: 10}
  - {name: prod/hotfix, about: pushed by hand and blocked because nobody has signed it, tags: [1.0.1]}
  - {name: prod/gateway, about: the API gateway, signed: true, findings: [openssl]}
  - {name: prod/web, about: the released storefront, signed: true, findings: [curl]}
  - {name: prod/checkout, about: blocked for a critical finding while it still runs, signed: true, kb: 700, findings: [log4j, zlib]}
  - {name: prod/api, about: the released payments API, kind: multi, signed: true}
