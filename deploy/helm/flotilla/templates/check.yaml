# Stops an upgrade before anything has changed, if a pod could not start with the new configuration.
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
  {{- if and (include "flotilla.hasPort" .) (not .Values.clusterSecret) }}
  {{- include "flotilla.certificates" . | nindent 2 }}
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "flotilla.hookName" (list . "check") }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # A pod that lacks a Secret would wait for ever.
  activeDeadlineSeconds: 900
  ttlSecondsAfterFinished: 86400
  template:
    metadata: {{- include "flotilla.jobMetadata" (list . "check") | nindent 6 }}
    spec:
      {{- include "flotilla.job" . | nindent 6 }}
        {{- include "flotilla.files" (list . "check" "check") | nindent 8 }}
        {{- include "flotilla.withoutData" . | nindent 8 }}
      containers:
        {{- if and (include "flotilla.isCluster" .) (ne (toString .Values.checkStore) "false") }}
        - command: [flotilla, config, check, --running, "{{ include "flotilla.peers" . }}:5001"]
        {{- else }}
        - command: [flotilla, config, check]
        {{- end }}
          {{- include "flotilla.container" . | nindent 10 }}
            - {name: POD, value: {{ include "flotilla.name" . }}-0}
            {{- include "flotilla.advertise" . | nindent 12 }}
