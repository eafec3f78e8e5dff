{{/* Valid for a Service, and short enough for the labels of pods and for the name of the Job. */}}
{{- define "flotilla.name" -}}
{{- $chart := .Values.nameOverride | default "flotilla" -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $chart) (contains $chart .Release.Name)) -}}
{{ regexReplaceAll "^[0-9]" $name "r${0}" | replace "." "-" | trunc 45 | trimSuffix "-" }}
{{- end }}

{{- define "flotilla.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "flotilla" | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "flotilla.statelessSelector" -}}
app.kubernetes.io/name: {{ include "flotilla.name" . }}-stateless
{{- end }}

{{/* The groups of stateless peers as a JSON list. Each has the `name` of its objects, and its `zone` or an empty one. */}}
{{- define "flotilla.statelessGroups" -}}
{{- $name := print (include "flotilla.name" .) "-stateless" }}
{{- $groups := list }}
{{- if (.Values.stateless).kind }}
{{- range .Values.stateless.zones }}{{ $groups = append $groups (dict "name" (print $name "-" .) "zone" .) }}{{ end }}
{{- $groups = $groups | default (list (dict "name" $name "zone" "")) }}
{{- end }}
{{- toJson $groups }}
{{- end }}

{{- define "flotilla.labels" -}}
{{- $own := dict "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service }}
{{- include "flotilla.texts" (merge (fromYaml (include "flotilla.selector" .)) $own (.Values.commonLabels | default dict)) | fromJson | toYaml }}
{{- end }}

{{/* The labels of a pod, for a list of the context and maps of labels. The first value of a name counts. */}}
{{- define "flotilla.podLabels" -}}
{{- $labels := dict }}
{{- range append (rest .) (first .).Values.commonLabels }}{{ $labels = merge $labels (fromJson (include "flotilla.texts" .)) }}{{ end }}
{{- include "flotilla.texts" $labels }}
{{- end }}

{{/* For a list of the context and the name of an image. `global.imageRegistry` replaces its host. */}}
{{- define "flotilla.mirrored" -}}
{{- $image := last . }}
{{- with ((first .).Values.global).imageRegistry }}
{{- $image = print (trimSuffix "/" .) "/" (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $image "") }}
{{- end }}
{{- quote $image }}
{{- end }}

{{- define "flotilla.image" -}}
{{ include "flotilla.mirrored" (list . (print .Values.image.repository ":" (.Values.image.tag | default .Chart.AppVersion))) }}
{{- end }}

{{/* What all pods of the chart have in common. */}}
{{- define "flotilla.anyPod" -}}
{{- $security := deepCopy (.Values.podSecurityContext | default dict) }}
{{- if .Values.openshift }}{{ $security = omit $security "runAsUser" "runAsGroup" "fsGroup" }}{{ end }}
{{- $secrets := list }}
{{- range concat (.Values.image.pullSecrets | default list) ((.Values.global).imagePullSecrets | default list) }}
{{- $secrets = append $secrets (kindIs "string" . | ternary (dict "name" .) .) }}
{{- end -}}
enableServiceLinks: false
securityContext: {{ merge $security (dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault")) | toJson }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
imagePullSecrets: {{ uniq $secrets | toJson }}
{{- end }}

{{/* A map of labels or annotations, whose values must be texts. */}}
{{- define "flotilla.texts" -}}
{{- $texts := dict }}
{{- range $name, $value := . }}{{ $_ := set $texts $name (kindIs "string" $value | ternary $value (toJson $value)) }}{{ end }}
{{- toJson $texts }}
{{- end }}

{{/* `config.http.tls`, which may be missing. */}}
{{- define "flotilla.tls" -}}
{{ ((.Values.config).http).tls | default dict | toJson }}
{{- end }}

{{/* Let's Encrypt only asks at port 443. */}}
{{- define "flotilla.port" -}}
{{ .Values.service.port | default (ternary 5000 443 (empty (fromJson (include "flotilla.tls" .)).letsencrypt)) }}
{{- end }}

{{/* Empty without a bucket. */}}
{{- define "flotilla.bucket" -}}
{{ dig "storage" "s3" "bucket" "" .Values.config }}{{ dig "storage" "azure" "container" "" .Values.config }}{{ dig "storage" "gcs" "bucket" "" .Values.config }}
{{- end }}

{{- define "flotilla.replicas" -}}
{{- $replicas := int (.Values.replicas | default (ternary 1 3 (empty (include "flotilla.bucket" .)))) }}
{{- if and (gt $replicas 1) (not (include "flotilla.isCluster" .)) }}
{{- fail "more than one replica needs a bucket, or a shared claim in `blobs`: set s3.bucket, azure.container or gcs.bucket in config.storage" }}
{{- end }}
{{- $replicas }}
{{- end }}

{{/* The existing claim with the blobs. Empty without one, and with a bucket. */}}
{{- define "flotilla.claim" -}}
{{- if not (include "flotilla.bucket" .) }}{{ (.Values.blobs).existingClaim | default "" }}{{ end }}
{{- end }}

{{/* Empty for a single node whose blobs no other pod can read. */}}
{{- define "flotilla.isCluster" -}}
{{- if or (include "flotilla.bucket" .) (and (include "flotilla.claim" .) (.Values.blobs).shared) }}true{{ end }}
{{- end }}

{{/* Empty if the cluster port stays on loopback: in a single pod that needs no Job for its policy. */}}
{{- define "flotilla.hasPort" -}}
{{- if or (include "flotilla.isCluster" .) .Values.policy }}true{{ end }}
{{- end }}

{{/* Empty in `helm template` and Argo CD, where `lookup` finds nothing. Otherwise even an empty list has a kind. */}}
{{- define "flotilla.seesCluster" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* The name of a Job that runs for each change, for a list of the context and its purpose. helm deletes the last one first.
`kubectl apply` does not, and would not run a Job again. */}}
{{- define "flotilla.hookName" -}}
{{ include "flotilla.name" (first .) }}-{{ last . }}{{ if not (include "flotilla.seesCluster" (first .)) }}-{{ randAlpha 5 | lower }}{{ end }}
{{- end }}

{{/* The name that has the addresses of all pods. */}}
{{- define "flotilla.peers" -}}
{{ include "flotilla.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* Empty if no value says who may use the registry. */}}
{{- define "flotilla.decidesAccess" -}}
{{- $config := .Values.config }}
{{- $byVariable := regexMatch "REGISTRY_(AUTH|ACCESS_RULES)" (keys (.Values.env | default dict) | join " ") }}
{{- $byCertificate := (fromJson (include "flotilla.tls" .)).clientcas }}
{{- if or .Values.allowAnonymous .Values.policy $config.auth (hasKey ($config.access | default dict) "rules") $byVariable $byCertificate }}true{{ end }}
{{- end }}

{{/* The server's configuration: the chart's defaults, then `config`, then what the chart needs. */}}
{{- define "flotilla.config" -}}
{{- $own := deepCopy .Values.config }}
{{- $defaults := fromYaml "{version: 0.1, log: {formatter: json}, storage: {}, cluster: {}, ui: {enabled: true}, api: {enabled: true}}" }}
{{- $fixed := fromYaml "{http: {addr: ':5000', debug: {addr: ':5001'}}, cluster: {datadir: /var/lib/flotilla, addr: '127.0.0.1:5100'}}" }}
{{- if include "flotilla.isCluster" . }}
  {{- $_ := set $defaults "cluster" (dict "voters" "auto" "forgetafter" "2m") }}
  {{- $_ = set $fixed.cluster "peers" (print (include "flotilla.peers" .) ":5100") }}
  {{- $_ = set $fixed.cluster "bootstrapexpect" (int (include "flotilla.replicas" .)) }}
{{- end }}
{{- if include "flotilla.hasPort" . }}
  {{- $_ := set $fixed.cluster "addr" ":5100" }}
  {{- $_ = set $fixed.cluster "tls" (dict "certificate" "/etc/flotilla/cluster/tls.crt" "key" "/etc/flotilla/cluster/tls.key" "ca" "/etc/flotilla/cluster/ca.crt") }}
{{- end }}
{{- /* Nobody gets in before the Job has applied the first policy. With only a token server, that server decides. */}}
{{- $methods := kindIs "map" $own.auth | ternary $own.auth dict }}
{{- if and .Values.policy (or (not $methods.token) $methods.htpasswd $methods.ldap $methods.oidc) }}
  {{- $_ := set $defaults "access" (dict "rules" list) }}
{{- end }}
{{- /* A closed registry is of no use behind an Ingress, and an upgrade would lock out the clients of an open one. */}}
{{- if not (include "flotilla.decidesAccess" .) }}
  {{- if or .Values.ingress.host (ne .Values.service.type "ClusterIP") .Release.IsUpgrade }}
    {{- fail "nothing says who may use this registry: set config.auth or policy, or allowAnonymous=true to let everybody push" }}
  {{- end }}
  {{- $_ := set $defaults "access" (dict "rules" list) }}
{{- end }}
{{- /* Clients cannot follow a redirect to a name of this Kubernetes. The second store of a trial is about to be the first. */}}
{{- $endpoint := ternary ((($own.backup).store).s3).regionendpoint (($own.storage).s3).regionendpoint (empty (include "flotilla.bucket" .)) }}
{{- if regexMatch "^(https?://)?[^./:]+(\\.[^./:]+\\.svc(\\.[^/:]*)?)?(:[0-9]+)?/?$" ($endpoint | default "") }}
  {{- $_ := set $defaults.storage "redirect" (dict "disable" true) }}
{{- end }}
{{- if include "flotilla.bucket" . }}
{{- else if dig "storage" "s3" nil $own }}
  {{- fail "config.storage.s3 needs a bucket" }}
{{- else if dig "storage" "azure" nil $own }}
  {{- fail "config.storage.azure needs a container" }}
{{- else if dig "storage" "gcs" nil $own }}
  {{- fail "config.storage.gcs needs a bucket" }}
{{- else }}
  {{- $_ := set $fixed "storage" (dict "filesystem" (dict "rootdirectory" "/var/lib/registry")) }}
{{- end }}
{{- $wanted := mergeOverwrite $defaults $own }}
{{- $config := mergeOverwrite (deepCopy $wanted) $fixed }}
{{- if not (deepEqual $config (mergeOverwrite (deepCopy $fixed) $wanted)) }}
  {{- fail "the chart sets http.addr, http.debug.addr, storage.filesystem.rootdirectory, and addr, datadir, peers, bootstrapexpect and tls of cluster: remove them from config" }}
{{- end }}
{{- toYaml $config }}
{{- end }}

{{/* Changes if the pods must restart. Only empty nodes read `bootstrapexpect`, so another number of replicas restarts none. */}}
{{- define "flotilla.checksum" -}}
{{- $config := fromYaml (include "flotilla.config" .) }}
{{- $_ := unset $config.cluster "bootstrapexpect" }}
{{- toYaml $config | sha256sum }}
{{- end }}

{{/* Each configuration has a Secret of its own, so a pod that an upgrade has not reached keeps its file. */}}
{{- define "flotilla.configSuffix" -}}
config-{{ include "flotilla.checksum" . | trunc 10 }}
{{- end }}

{{/* A minute more than `http.draintimeout`. */}}
{{- define "flotilla.grace" -}}
{{- $start := now }}
{{- $seconds := sub (dateModify (toString (dig "http" "draintimeout" "" .Values.config)) $start | unixEpoch) (unixEpoch $start) }}
{{- add (ternary $seconds 600 (gt $seconds 0)) 60 }}
{{- end }}

{{/* The files of the cluster port: those that exist, or else new ones. */}}
{{- define "flotilla.certificates" -}}
{{- with lookup "v1" "Secret" .Release.Namespace (print (include "flotilla.name" .) "-cluster") }}
{{- toYaml .data }}
{{- else }}
{{- $peers := include "flotilla.peers" . }}
{{- $ca := genCA "flotilla" 3650 }}
{{- $own := genSignedCert "node" nil (list $peers (print "*." $peers)) 3650 $ca }}
{{- dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $own.Cert) "tls.key" (b64enc $own.Key) | toYaml }}
{{- end }}
{{- end }}

{{/* The volumes with the configuration and the certificates, for a list of the context and the suffixes of their Secrets. */}}
{{- define "flotilla.files" -}}
{{- $name := include "flotilla.name" (first .) -}}
- {name: config, secret: {secretName: {{ $name }}-{{ index . 1 }}}}
{{- if include "flotilla.hasPort" (first .) }}
- {name: cluster, secret: {secretName: {{ (first .).Values.clusterSecret | default (print $name "-" (index . 2)) | quote }}}}
{{- end }}
{{- end }}

{{/* What the pods of the nodes and of the Jobs have in common. It ends with `volumes`, to which the caller adds `flotilla.files`. */}}
{{- define "flotilla.pod" -}}
{{ include "flotilla.anyPod" . }}
automountServiceAccountToken: {{ toJson (.Values.config | default dict).auth | contains "/var/run/secrets/kubernetes.io/" }}
serviceAccountName: {{ .Values.serviceAccountName | default "default" | quote }}
priorityClassName: {{ quote .Values.priorityClassName }}
volumes:
  - {name: tmp, emptyDir: {}}
  {{- range $number, $name := .Values.fileSecrets }}
  - {name: secret-{{ $number }}, secret: {secretName: {{ quote $name }}}}
  {{- end }}
  {{- range .Values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The same for the pod of a Job. */}}
{{- define "flotilla.job" -}}
restartPolicy: Never
affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
{{ include "flotilla.pod" . }}
{{- end }}

{{/* Its metadata, for a list of the context and the Job's purpose. Clouds give an identity by labels and annotations. */}}
{{- define "flotilla.jobMetadata" -}}
{{- $root := first . }}
{{- $name := dict "app.kubernetes.io/name" (print (include "flotilla.name" $root) "-" (last .)) -}}
labels: {{ include "flotilla.podLabels" (list $root $name $root.Values.jobLabels $root.Values.podLabels) }}
annotations: {{ include "flotilla.texts" (merge (fromJson (include "flotilla.texts" $root.Values.jobAnnotations)) ($root.Values.podAnnotations | default dict)) }}
{{- end }}

{{/* The volume of `blobs.existingClaim`. */}}
{{- define "flotilla.blobs" -}}
{{- with include "flotilla.claim" . -}}
- {name: blobs, persistentVolumeClaim: {claimName: {{ quote . }}}}
{{- end }}
{{- end }}

{{/* The volumes for a Job that runs beside the nodes, and so cannot have what only one pod may mount. */}}
{{- define "flotilla.withoutData" -}}
- {name: data, emptyDir: {}}
{{- if include "flotilla.isCluster" . }}
{{ include "flotilla.blobs" . }}
{{- else if include "flotilla.claim" . }}
- {name: blobs, emptyDir: {}}
{{- end }}
{{- end }}

{{/* What the containers of the nodes and of the Jobs have in common. */}}
{{- define "flotilla.anyContainer" -}}
name: flotilla
image: {{ include "flotilla.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* A container with the server's configuration. It ends with `env`, to which the caller adds the variable POD and then
`flotilla.advertise`. */}}
{{- define "flotilla.container" -}}
{{ include "flotilla.anyContainer" . }}
volumeMounts:
  - {name: tmp, mountPath: /tmp}
  - {name: config, mountPath: /etc/flotilla/config, readOnly: true}
  {{- if include "flotilla.hasPort" . }}
  - {name: cluster, mountPath: /etc/flotilla/cluster, readOnly: true}
  {{- end }}
  {{- if and (include "flotilla.bucket" .) (not .Values.volume.subPath) }}
  - {name: data, mountPath: /var/lib/flotilla}
  {{- else }}
  - {name: data, mountPath: /var/lib/flotilla, subPath: metadata}
  {{- end }}
  {{- if include "flotilla.claim" . }}
  - {name: blobs, mountPath: /var/lib/registry, subPath: {{ .Values.blobs.subPath | default "" | quote }}}
  {{- else if not (include "flotilla.bucket" .) }}
  - {name: data, mountPath: /var/lib/registry, subPath: blobs}
  {{- end }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
  {{- range $number, $name := .Values.fileSecrets }}
  - {name: secret-{{ $number }}, mountPath: /secrets/{{ $name }}, readOnly: true}
  {{- end }}
envFrom:
  {{- range .Values.envSecrets }}
  - secretRef: {name: {{ quote . }}}
  {{- else }} []
  {{- end }}
env:
  - {name: REGISTRY_CONFIGURATION_PATH, value: /etc/flotilla/config/config.yml}
  {{- range $name, $value := fromJson (include "flotilla.texts" .Values.env) }}
  - {name: {{ quote $name }}, value: {{ quote $value }}}
  {{- end }}
{{- end }}

{{- define "flotilla.advertise" -}}
{{- if include "flotilla.hasPort" . -}}
- {name: REGISTRY_CLUSTER_ADVERTISE, value: "$(POD).{{ include "flotilla.peers" . }}:5100"}
{{- end }}
{{- end }}
