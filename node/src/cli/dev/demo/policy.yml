# The sample policy of `flotilla dev --demo`.
contact: "#registry-help (sample)"
admins: [admin]
groups:
  platform: [admin]
  developers: [developer, owner]
owners: {public: true, webhooks: [hooks.example.com, "http://127.0.0.1:8080"]}
rules:
  - {repositories: ["**"], users: [admin], rights: [push, delete]}
  - {repositories: ["sandbox/**"], users: [$all], rights: [push]}
  - {repositories: ["base/**"], users: [$all], rights: [pull]}
  - {repositories: ["prod/**", "charts/**"], users: [$authenticated], rights: [pull]}
  - {repositories: ["shop/**"], users: ["@developers"], rights: [push]}
immutable:
  - {repositories: ["prod/**"], tags: ["*.*.*"]}
retention:
  - {repositories: ["**"], tags: ["pr-*"], last: 2, pushed: 1d, untagged: 14d}
trust:
  - {repositories: ["prod/**"], severity: critical, fixable: true, unscanned: allow}
  - {repositories: ["prod/**"], signedby: [release], exempt: [admin]}
keys:
  release: |
