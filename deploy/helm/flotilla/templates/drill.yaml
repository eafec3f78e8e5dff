{{- if (.Values.drill).schedule }}
{{- $arguments := .Values.drill.arguments | default list }}
{{- if not (or (include "flotilla.isCluster" .) (has "--second" $arguments)) }}
{{- fail "a drill cannot read the volume of a single pod: add a second store, and --second to drill.arguments" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "flotilla.name" . }}-drill
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.drill.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata: {{- include "flotilla.jobMetadata" (list . "drill") | nindent 10 }}
        spec:
          {{- include "flotilla.job" . | nindent 10 }}
            {{- include "flotilla.files" (list . (include "flotilla.configSuffix" .) "cluster") | nindent 12 }}
            {{- include "flotilla.withoutData" . | nindent 12 }}
          containers:
            - command: [flotilla, restore, --drill]
              args: {{ toJson $arguments }}
              {{- include "flotilla.container" . | nindent 14 }}
                - {name: POD, value: {{ include "flotilla.name" . }}-0}
                {{- include "flotilla.advertise" . | nindent 16 }}
{{- end }}
