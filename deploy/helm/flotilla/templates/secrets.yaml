# A Secret, because `config` may have keys and passwords.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "flotilla.name" . }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
data:
  config.yml: {{ include "flotilla.config" . | b64enc }}
{{- if and (include "flotilla.bucket" .) (not .Values.clusterSecret) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "flotilla.name" . }}-cluster
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
type: kubernetes.io/tls
data: {{- include "flotilla.certificates" . | nindent 2 }}
{{- end }}
