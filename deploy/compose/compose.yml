# Three nodes and an S3 store on one host, behind HAProxy on port 5000. See docs/deploy.md.
#
#   docker compose up --detach
#   docker compose --profile monitoring up --detach    also Prometheus on port 9090, and Grafana on port 3000
#   SCANNER_SECRET=… docker compose --profile scanner up --detach    also Trivy, as the robot `scanner` (docs/trust.md)
x-config: &config ./config.yml:/etc/flotilla/config.yml:ro
x-keys: &keys
  AWS_SHARED_CREDENTIALS_FILE: /secrets/credentials
  AWS_EC2_METADATA_DISABLED: "true"
x-node: &node
  image: flotilla
  command: /etc/flotilla/config.yml
  depends_on:
    bucket: {condition: service_completed_successfully}
  restart: unless-stopped
  # Longer than http.draintimeout. A node stops as soon as no request runs.
  stop_grace_period: 11m
x-setup: &setup
  image: flotilla
  healthcheck: {disable: true}
  volumes: ["./setup.sh:/setup.sh:ro", "secrets:/secrets", "garage:/var/lib/garage"]

services:
  secrets:
    <<: *setup
    build: {context: ../.., dockerfile: deploy/compose/Dockerfile}
    command: sh /setup.sh secrets
  store:
    image: dxflrs/garage:v2.2.0
    environment: {GARAGE_CONFIG_FILE: /secrets/garage.toml}
    depends_on:
      secrets: {condition: service_completed_successfully}
    restart: unless-stopped
    volumes: ["secrets:/secrets:ro", "garage:/var/lib/garage"]
  bucket:
    <<: *setup
    command: sh /setup.sh bucket
    depends_on: [store]
  node1:
    <<: *node
    environment: {<<: *keys, REGISTRY_CLUSTER_ADVERTISE: "node1:7000"}
    volumes: [*config, "secrets:/secrets:ro", "node1:/var/lib/flotilla"]
  node2:
    <<: *node
    environment: {<<: *keys, REGISTRY_CLUSTER_ADVERTISE: "node2:7000"}
    volumes: [*config, "secrets:/secrets:ro", "node2:/var/lib/flotilla"]
  node3:
    <<: *node
    environment: {<<: *keys, REGISTRY_CLUSTER_ADVERTISE: "node3:7000"}
    volumes: [*config, "secrets:/secrets:ro", "node3:/var/lib/flotilla"]
  balancer:
    image: haproxy:2.6
    restart: unless-stopped
    # This example has no login. After you have added `auth`, FLOTILLA_PUBLISH=5000 serves other machines.
    ports: ["${FLOTILLA_PUBLISH:-127.0.0.1:5000}:5000"]
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]
  trivy:
    profiles: [scanner]
    image: aquasec/trivy:0.70.0
    entrypoint: [cp, /usr/local/bin/trivy, /tmp/trivy]
    volumes: ["scanner:/tmp"]
  scanner:
    profiles: [scanner]
    image: flotilla
    healthcheck: {disable: true}
    user: "10001"
    entrypoint: [sh, -c]
    command:
      - printenv SCANNER_SECRET >/tmp/secret && unset SCANNER_SECRET && exec flotillactl scan http://balancer:5000 --follow
        --trivy /opt/trivy --username scanner --password-file /tmp/secret
    environment: {SCANNER_SECRET: , TRIVY_DB_REPOSITORY: , TRIVY_CACHE_DIR: /tmp/cache}
    depends_on:
      trivy: {condition: service_completed_successfully}
    restart: unless-stopped
    volumes: ["scanner:/opt:ro"]
  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus
  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/flotilla.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana.yml:/etc/grafana/provisioning/datasources/prometheus.yml:ro
      - ../grafana/flotilla.json:/etc/flotilla.json:ro

volumes:
  secrets:
  garage:
  node1:
  node2:
  node3:
  scanner:
  prometheus:
