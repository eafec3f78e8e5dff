{{- if (.Values.scanner).secret }}
{{- $name := print (include "flotilla.name" .) "-scanner" }}
{{- if and (not .Values.scanner.registry) (fromJson (include "flotilla.tls" .)) }}
{{- fail "the nodes have TLS: set scanner.registry to a name of their certificate" }}
{{- end }}
{{- $service := printf "http://%s.%s.svc:%s" (include "flotilla.name" .) .Release.Namespace (include "flotilla.port" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.scanner.replicas }}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {{ include "flotilla.podLabels" (list . (dict "app.kubernetes.io/name" $name)) }}
    # It unpacks whatever was pushed, so it gets none of the secrets of the nodes.
    spec:
      {{- include "flotilla.anyPod" . | nindent 6 }}
      automountServiceAccountToken: false
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: login, secret: {secretName: {{ quote .Values.scanner.secret }}}}
      initContainers:
        - name: trivy
          image: {{ include "flotilla.mirrored" (list . .Values.scanner.image) }}
          command: [cp, /usr/local/bin/trivy, /tmp/trivy]
          resources: {{ toJson .Values.scanner.resources }}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      containers:
        - name: scanner
          image: {{ include "flotilla.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [flotillactl, scan, --follow, --trivy=/tmp/trivy, --username=$(ROBOT), --password-file=/login/password]
          args: [{{ .Values.scanner.registry | default $service | quote }}]
          resources: {{ toJson .Values.scanner.resources }}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: login, mountPath: /login, readOnly: true}
          env:
            - {name: ROBOT, valueFrom: {secretKeyRef: {name: {{ quote .Values.scanner.secret }}, key: username}}}
            - {name: TRIVY_CACHE_DIR, value: /tmp/cache}
            {{- range $key, $value := fromJson (include "flotilla.texts" .Values.scanner.env) }}
            - {name: {{ quote $key }}, value: {{ quote $value }}}
            {{- end }}
{{- end }}
