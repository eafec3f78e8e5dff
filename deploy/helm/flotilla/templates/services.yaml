apiVersion: v1
kind: Service
metadata:
  name: {{ include "flotilla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
  annotations: {{ include "flotilla.texts" .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  {{- range $key, $value := pick .Values.service "externalTrafficPolicy" "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- $isBehindStateless := eq ((.Values.stateless).kind | default "") "Deployment" }}
  selector: {{- include (ternary "flotilla.statelessSelector" "flotilla.selector" $isBehindStateless) . | nindent 4 }}
  ports:
    - name: registry
      port: {{ include "flotilla.port" . }}
      targetPort: registry
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
# Nodes must find each other before they are ready, and Prometheus must see those that are not.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "flotilla.name" . }}-peers
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ set (fromYaml (include "flotilla.labels" .)) "app.kubernetes.io/component" "peers" | toJson }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "flotilla.selector" . | nindent 4 }}
  ports:
    - {name: ops, port: 5001}
    - {name: cluster, port: 5100}
