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
data:
  {{- with lookup "v1" "Secret" .Release.Namespace (print (include "flotilla.name" .) "-cluster") }}
  {{- toYaml .data | nindent 2 }}
  {{- else }}
  {{- $peers := include "flotilla.peers" . }}
  {{- $ca := genCA "flotilla" 3650 }}
  {{- $own := genSignedCert "node" nil (list $peers (print "*." $peers)) 3650 $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $own.Cert }}
  tls.key: {{ b64enc $own.Key }}
  {{- end }}
{{- end }}
