# The server's configuration, in its own keys (docs/config.md). With `storage.s3.bucket`, `storage.azure.container` or
# `storage.gcs.bucket` you get a cluster, and without them one node with its blobs on a volume. The chart sets the addresses, the
# data directory and the certificates of the cluster port.
config: {}

# 3 with a bucket, and else 1. The number of voters follows by itself.
replicas: null

image:
  repository: ghcr.io/flotilla-registry/flotilla
  tag: "" # the version of the chart
  pullPolicy: IfNotPresent
  pullSecrets: []

# Secrets whose keys become variables, like AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
envSecrets: []
# Secrets whose keys become files in /secrets/NAME, like passwords and certificates. Changes need no restart.
fileSecrets: []
# Further variables, as a map.
env: {}

# Secret with tls.crt, tls.key and ca.crt for the cluster port. Without it, the chart makes one and keeps it.
clusterSecret: ""

volume:
  size: 10Gi
  storageClass: ""

service:
  type: ClusterIP
  port: null # 5000, or 443 with Let's Encrypt
  nodePort: null
  annotations: {}

ingress:
  host: "" # set it to get an Ingress
  className: ""
  tlsSecret: ""
  annotations: {}

# Only the nodes reach the cluster port.
networkPolicy:
  enabled: false
  clients: [] # peers that may use the registry; by default everybody
  monitoring: [] # peers that may use the ops port; by default the pods of this namespace

# For the Prometheus operator.
monitoring:
  serviceMonitor: false
  rules: false
  labels: {}

# Whether the pods get different machines: preferred, required or none.
antiAffinity: preferred
resources:
  requests: {cpu: 100m, memory: 256Mi}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
podSecurityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
serviceAccountName: ""

# Scans images with Trivy (docs/trust.md).
scanner:
  secret: "" # with the keys username and password of a robot; set it to get a scanner
  registry: "" # by default the Service, without TLS; needed if the nodes have TLS
  replicas: 1
  image: aquasec/trivy:0.70.0 # only its program is taken
  env: {} # like TRIVY_DB_REPOSITORY
  resources:
    requests: {cpu: 100m, memory: 512Mi}

# Reports the images that run in this Kubernetes cluster, so that they are not removed (docs/running.md).
reporter:
  secret: "" # with the keys username and password of a robot; set it to get a reporter
  source: "" # a name for this Kubernetes cluster; each needs its own
  registry: "" # by default the Service, without TLS; needed if the nodes have TLS
  interval: 1m
  env: {} # like SSL_CERT_FILE; the keys of the Secret are files in /login
  resources:
    requests: {cpu: 10m, memory: 64Mi}

# Stops all nodes, and runs `flotilla recover` on the volume of this pod (docs/runbooks/kubernetes-quorum.md).
recover:
  pod: ""
  arguments: []
