# Three nodes on one host, sharing a directory, behind HAProxy on port 5000: to try it out.
# Across hosts use S3, and certificates for the cluster port; see config.yml beside this file.
#
#   ./certificates.sh && docker compose up --build
x-node: &node
  build:
    context: ../..
    dockerfile: deploy/compose/Dockerfile
  image: flotilla
  command: /etc/flotilla/config.yml
  restart: unless-stopped
  # Longer than http.draintimeout. A node stops as soon as no request runs.
  stop_grace_period: 11m

services:
  node1:
    <<: *node
    environment: { REGISTRY_CLUSTER_ADVERTISE: "node1:7000" }
    volumes: ["./config.yml:/etc/flotilla/config.yml:ro", "./tls:/etc/flotilla/tls:ro", "store:/var/lib/registry", "node1:/var/lib/flotilla"]
  node2:
    <<: *node
    environment: { REGISTRY_CLUSTER_ADVERTISE: "node2:7000" }
    volumes: ["./config.yml:/etc/flotilla/config.yml:ro", "./tls:/etc/flotilla/tls:ro", "store:/var/lib/registry", "node2:/var/lib/flotilla"]
  node3:
    <<: *node
    environment: { REGISTRY_CLUSTER_ADVERTISE: "node3:7000" }
    volumes: ["./config.yml:/etc/flotilla/config.yml:ro", "./tls:/etc/flotilla/tls:ro", "store:/var/lib/registry", "node3:/var/lib/flotilla"]
  balancer:
    image: haproxy:2.6
    depends_on: [node1, node2, node3]
    restart: unless-stopped
    ports: ["5000:5000"]
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

volumes:
  store:
  node1:
  node2:
  node3:
