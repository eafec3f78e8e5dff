{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "flotilla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "flotilla.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 5000}]
      from: {{ toJson .Values.networkPolicy.clients }}
    {{- if (.Values.stateless).kind }}
    - ports: [{port: 5000}]
      from:
        - podSelector:
            matchLabels: {{- include "flotilla.statelessSelector" . | nindent 14 }}
    {{- end }}
    - ports: [{port: 5001}]
      {{- $check := dict "podSelector" (dict "matchLabels" (dict "app.kubernetes.io/name" (print (include "flotilla.name" .) "-check"))) }}
      from: {{ append (.Values.networkPolicy.monitoring | default (list (dict "podSelector" dict))) $check | toJson }}
    - ports: [{port: 5100}]
      from:
        - podSelector:
            matchLabels: {{- include "flotilla.selector" . | nindent 14 }}
        {{- /* Also without a policy: its first Job runs before an upgrade changes this object. */}}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: {{ include "flotilla.name" . }}-policy}
{{- end }}
