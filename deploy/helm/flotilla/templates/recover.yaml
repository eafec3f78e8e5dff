{{- if .Values.recover.pod }}
{{- if not (regexMatch (print "^" (include "flotilla.name" .) "-[0-6]$") .Values.recover.pod) }}
{{- fail (print "recover.pod must name a pod, like " (include "flotilla.name" .) "-0") }}
{{- end }}
apiVersion: batch/v1
kind: Job
# A Job cannot be changed, so each revision has its own.
metadata:
  name: {{ include "flotilla.name" . }}-recover-{{ .Release.Revision }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata: {{- include "flotilla.jobMetadata" (list . "recover") | nindent 6 }}
    spec:
      {{- include "flotilla.job" . | nindent 6 }}
        {{- include "flotilla.files" (list . (include "flotilla.configSuffix" .) "cluster") | nindent 8 }}
        {{- include "flotilla.blobs" . | nindent 8 }}
        - {name: data, persistentVolumeClaim: {claimName: data-{{ .Values.recover.pod }}}}
      containers:
        # Without arguments, `recover` changes nothing.
        - command:
            - sh
            - -c
            - while flotilla recover 2>&1 | grep -q 'in use by another process'; do sleep 1; done; exec flotilla {{ .Values.recover.command | default "recover" }} "$@"
            - sh
          args: {{ toJson .Values.recover.arguments }}
          {{- include "flotilla.container" . | nindent 10 }}
            - {name: POD, value: {{ .Values.recover.pod }}}
            {{- include "flotilla.advertise" . | nindent 12 }}
{{- end }}
