{{- if and .Values.monitoring.rules (not .Values.monitoring.serviceMonitor) }}
{{- fail "monitoring.rules needs monitoring.serviceMonitor" }}
{{- end }}
{{- if .Values.monitoring.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "flotilla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "flotilla.texts" (merge (dict) (.Values.monitoring.labels | default dict) (fromYaml (include "flotilla.labels" .))) }}
spec:
  selector:
    matchLabels:
      {{- include "flotilla.selector" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - {port: ops, path: {{ dig "http" "debug" "prometheus" "path" "/metrics" .Values.config | quote }}}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "flotilla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "flotilla.texts" (merge (dict) (.Values.monitoring.labels | default dict) (fromYaml (include "flotilla.labels" .))) }}
{{- /* Each rule only counts for the series of this release's ServiceMonitor. */}}
{{- $own := printf `label_replace(label_replace(vector(1), "namespace", %q, "", ""), "job", "%s-peers", "", "")` .Release.Namespace (include "flotilla.name" .) }}
{{- $alerts := .Files.Get "files/alerts.yml" | fromYaml }}
{{- range (first $alerts.groups).rules }}
{{- $_ := set . "expr" (printf "(%s) and on (namespace, job) %s" .expr $own) }}
{{- end }}
{{- /* The job of stateless nodes is the Service of their group. */}}
{{- $groups := list }}
{{- range include "flotilla.statelessGroups" . | fromJsonArray }}
{{- $groups = append $groups (printf `label_replace(label_replace(vector(1), "namespace", %q, "", ""), "job", %q, "", "")` $.Release.Namespace .name) }}
{{- end }}
{{- range (last $alerts.groups).rules }}
{{- $_ := set . "expr" (printf "(%s) and on (namespace, job) (%s)" .expr (join " or " $groups)) }}
{{- end }}
{{- if not $groups }}{{ $_ := set $alerts "groups" (initial $alerts.groups) }}{{ end }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
