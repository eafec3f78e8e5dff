# The same file on every node; only REGISTRY_CLUSTER_ADVERTISE differs.
version: 0.1
log:
  level: info
  formatter: json
http:
  addr: :5000
  # HAProxy has an address of compose's network; nobody else reaches the nodes there.
  trustedproxies: [172.16.0.0/12, 192.168.0.0/16]
  debug:
    addr: :5001
# HAProxy treats all paths alike.
ui: {enabled: true}
api: {enabled: true}
storage:
  s3:
    bucket: registry
    region: garage
    regionendpoint: http://store:3900
  # Clients do not reach this store.
  redirect:
    disable: true
  delete:
    enabled: true
cluster:
  name: compose
  datadir: /var/lib/flotilla
  addr: 0.0.0.0:7000
  advertise: node1:7000
  peers: ["node1:7000", "node2:7000", "node3:7000"]
  bootstrapexpect: 3
  tls:
    certificate: /secrets/node.pem
    key: /secrets/node.key
    ca: /secrets/ca.pem
