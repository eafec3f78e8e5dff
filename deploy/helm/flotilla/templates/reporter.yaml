{{- if (.Values.reporter).secret }}
{{- $name := print (include "flotilla.name" .) "-reporter" }}
{{- $role := print $name "." .Release.Namespace }}
{{- if and (not .Values.reporter.registry) (fromJson (include "flotilla.tls" .)) }}
{{- fail "the nodes have TLS: set reporter.registry to a name of their certificate" }}
{{- end }}
{{- $source := required "set reporter.source to a name that no other Kubernetes cluster reports under" .Values.reporter.source }}
{{- $service := printf "http://%s.%s.svc:%s" (include "flotilla.name" .) .Release.Namespace (include "flotilla.port" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods, replicationcontrollers], verbs: [list]}
  - {apiGroups: [apps], resources: [deployments, replicasets, statefulsets, daemonsets], verbs: [list]}
  - {apiGroups: [batch], resources: [jobs, cronjobs], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {{ include "flotilla.podLabels" (list . (dict "app.kubernetes.io/name" $name)) }}
    spec:
      {{- include "flotilla.anyPod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      priorityClassName: {{ quote .Values.priorityClassName }}
      volumes:
        - {name: login, secret: {secretName: {{ quote .Values.reporter.secret }}}}
      containers:
        - name: reporter
          image: {{ include "flotilla.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [flotillactl, running, report, --follow, --username=$(ROBOT), --password-file=/login/password]
          args:
            - {{ .Values.reporter.registry | default $service | quote }}
            - --source={{ $source }}
            {{- range .Values.reporter.mirrors }}
            - {{ print "--mirror=" . | quote }}
            {{- end }}
            {{- with .Values.reporter.interval }}
            - --interval={{ . }}
            {{- end }}
          resources: {{ .Values.reporter.resources | default dict | toJson }}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: login, mountPath: /login, readOnly: true}
          env:
            - {name: ROBOT, valueFrom: {secretKeyRef: {name: {{ quote .Values.reporter.secret }}, key: username}}}
            {{- range $key, $value := fromJson (include "flotilla.texts" .Values.reporter.env) }}
            - {name: {{ quote $key }}, value: {{ quote $value }}}
            {{- end }}
{{- end }}
