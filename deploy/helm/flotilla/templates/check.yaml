# All pods read the same configuration at their start, also those that an upgrade has not reached. So a mistake must stop it first.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "flotilla.name" . }}-check
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  config.yml: {{ include "flotilla.config" . | b64enc }}
  {{- if and (include "flotilla.bucket" .) (not .Values.clusterSecret) }}
  {{- include "flotilla.certificates" . | nindent 2 }}
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "flotilla.name" . }}-check
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      {{- include "flotilla.pod" . | nindent 6 }}
        {{- include "flotilla.files" (list . "check" "check") | nindent 8 }}
        - {name: data, emptyDir: {}}
      containers:
        - command: [flotilla, config, check]
          {{- include "flotilla.container" . | nindent 10 }}
            - {name: POD, value: {{ include "flotilla.name" . }}-0}
            {{- include "flotilla.advertise" . | nindent 12 }}
