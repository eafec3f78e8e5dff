{{- /* The Secret of the cluster port must be made once, and then stay. If helm cannot see whether it exists, a Job decides. */}}
{{- if and (include "flotilla.hasPort" .) (not .Values.clusterSecret) }}
{{- $secret := print (include "flotilla.name" .) "-cluster" }}
{{- if include "flotilla.seesCluster" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
type: kubernetes.io/tls
data: {{- include "flotilla.certificates" . | nindent 2 }}
{{- else }}
{{- $name := print (include "flotilla.name" .) "-pki" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
{{- $pod := include "flotilla.pkiPod" . }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job cannot be changed, so another pod needs another name. */}}
  name: {{ $name }}-{{ sha256sum $pod | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  template: {{- $pod | nindent 4 }}
{{- end }}
{{- end }}

{{- define "flotilla.pkiPod" -}}
{{- $name := include "flotilla.name" . }}
{{- $peers := include "flotilla.peers" . -}}
metadata: {{- include "flotilla.jobMetadata" (list . "pki") | nindent 2 }}
spec:
  {{- include "flotilla.anyPod" . | nindent 2 }}
  restartPolicy: Never
  affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
  priorityClassName: {{ quote .Values.priorityClassName }}
  serviceAccountName: {{ $name }}-pki
  automountServiceAccountToken: true
  containers:
    - {{- include "flotilla.anyContainer" . | nindent 6 }}
      command: [flotillactl, pki, secret, {{ $name }}-cluster, --host={{ $peers }}, "--host=*.{{ $peers }}"]
{{- end }}
