# The server's configuration, in its own keys (docs/config.md). With `storage.s3.bucket`, `storage.azure.container` or
# `storage.gcs.bucket` you get a cluster, and without them one node with its blobs on a volume. The chart sets the addresses, the
# data directory and the certificates of the cluster port.
config: {}

# The text of the policy (docs/policy.md): write `policy: |`, or pass `--set-file policy=policy.yml`. Each installation and upgrade
# applies it. Until the first one is in force, nobody gets in.
policy: ""
policyArguments: [] # for `flotillactl policy apply`, like --remove=120

# Without `config.auth`, `config.access.rules` or `policy`, nobody has access. This lets everybody who reaches the registry pull and
# push instead, until you set one of them.
allowAnonymous: false

# For the `condition` of a parent chart; this chart does not read it.
enabled: true
# Objects are named RELEASE-flotilla, cut to 45 characters. These replace `flotilla`, or the whole name. Set them before the
# installation. If a parent chart has this one twice, each needs a nameOverride of its own.
nameOverride: ""
fullnameOverride: ""
# For all objects and pods.
commonLabels: {}
# As in other charts: imageRegistry replaces the host of all images, and imagePullSecrets are added to image.pullSecrets.
global: {}

# Before an upgrade, check that the new values lead to the store of the running cluster. Turn it off if that store is lost.
checkStore: true

# 3 with a bucket, and else 1. The number of voters follows by itself.
replicas: null

image:
  # Where you pushed the image (docs/deploy.md#kubernetes). A name under localhost/ must be preloaded on each machine.
  repository: localhost/flotilla-registry/flotilla
  tag: "" # the version of the chart
  pullPolicy: IfNotPresent
  pullSecrets: []

# Secrets whose keys become variables, like AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
envSecrets: []
# Secrets whose keys become files in /secrets/NAME, like passwords and certificates. Changes need no restart.
fileSecrets: []
# Further variables, as a map.
env: {}
# Further volumes of the nodes and their Jobs, like a ConfigMap with a CA, in the form of Kubernetes.
extraVolumes: []
extraVolumeMounts: []

# Secret with tls.crt, tls.key and ca.crt for the cluster port. Without it, the chart makes one and keeps it.
clusterSecret: ""

# The volume of each pod. A claim named data-POD is used if it exists.
volume:
  size: 10Gi
  storageClass: "" # the default class; "-" for none
  subPath: "" # `metadata` for a release that was installed without a bucket, and has one now

# Without a bucket: a claim for the blobs, for example that of registry:2 with config.adopt.enabled.
blobs:
  existingClaim: ""
  subPath: ""
  shared: false # true if all pods can write to it (ReadWriteMany); then there can be several replicas

service:
  type: ClusterIP
  port: null # 5000, or 443 with Let's Encrypt
  nodePort: null
  externalTrafficPolicy: "" # Local keeps the addresses of the clients
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  annotations: {}

ingress:
  host: "" # set it to get an Ingress
  className: ""
  tlsSecret: ""
  annotations: {}

# Only the nodes and the Job for the policy reach the cluster port.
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
# Is merged over that.
affinity: {}
# By default the pods prefer different zones. A constraint without labelSelector gets that of the nodes; [] turns it off.
topologySpreadConstraints: null
resources:
  requests: {cpu: 100m, memory: 256Mi}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# For the nodes and their Jobs.
podLabels: {}
podAnnotations: {}
# Only for the pods of Jobs, for example to turn off a sidecar that would keep them from ending.
jobLabels: {}
jobAnnotations: {}
podSecurityContext: {runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
# Leaves the user and the groups to OpenShift.
openshift: false
serviceAccountName: ""

# Stateless nodes (docs/stateless.md). They get none of the secrets and variables above.
stateless:
  # Deployment: they take the place of the members behind the Service, and an autoscaler sets their number.
  # DaemonSet: each machine gets one as containerd's mirror.
  kind: ""
  minReplicas: 2
  maxReplicas: 20
  cpuPercent: 70 # of the request, at which the autoscaler adds a pod
  hostPort: 5050 # of a DaemonSet, on 127.0.0.1 of each machine
  config: {} # further keys of their configuration, like blobcache.disk and http.trustedproxies
  fileSecrets: [] # become files in /secrets/NAME, for http.tls and stateless.ca
  resources: {} # by default it requests 500m and 256Mi in a Deployment, and 50m and 128Mi in a DaemonSet
  nodeSelector: {}
  tolerations: [] # without any, a DaemonSet tolerates all taints
  priorityClassName: "" # by default that of the members
  # For a DaemonSet: one group of peers for each of these values of topology.kubernetes.io/zone. Other machines get no node.
  zones: []
  # For a DaemonSet: an init container, which runs as root, makes the node containerd's mirror for these registries.
  containerd:
    registries: [] # like registry.example.com or docker.io
    configPath: /etc/containerd/certs.d

# Scans images with Trivy (docs/trust.md).
scanner:
  secret: "" # with the keys username and password of a robot; set it to get a scanner
  registry: "" # by default the Service, without TLS; needed if the nodes have TLS or http.prefix
  replicas: 1
  image: aquasec/trivy:0.70.0 # only its program is taken
  env: {} # like TRIVY_DB_REPOSITORY
  resources:
    requests: {cpu: 100m, memory: 512Mi}

# Reports the images that run in this Kubernetes cluster, so that they are not removed (docs/running.md).
reporter:
  secret: "" # with the keys username and password of a robot; set it to get a reporter
  source: "" # a name for this Kubernetes cluster; each needs its own
  registry: "" # by default the Service, without TLS; needed if the nodes have TLS or http.prefix
  interval: 1m
  mirrors: [] # like quay.io=mirror/quay, if the nodes of Kubernetes get those images from this registry
  env: {} # like SSL_CERT_FILE; the keys of the Secret are files in /login
  resources:
    requests: {cpu: 10m, memory: 64Mi}

# Runs `flotilla restore --drill` regularly (docs/backup.md). A failed Job means that a restore would fail.
drill:
  schedule: "" # like "0 3 * * *"; set it to get a CronJob
  arguments: [] # like --second and --hash

# Stops all nodes, and runs `flotilla recover` or `flotilla restore` on the volume of this pod (docs/runbooks/kubernetes-quorum.md,
# docs/runbooks/kubernetes-restore.md).
recover:
  pod: ""
  command: recover
  arguments: []
