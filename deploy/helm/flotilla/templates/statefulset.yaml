{{- $replicas := int (include "flotilla.replicas" .) }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "flotilla.name" .) }}
{{- if and (eq $replicas 1) (gt (int (dig "spec" "replicas" 0 $running)) 1) }}
{{- fail "one replica would have no majority: keep at least 3" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "flotilla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  replicas: {{ ternary $replicas 0 (empty .Values.recover.pod) }}
  serviceName: {{ include "flotilla.name" . }}-peers
  # No node of a new cluster is ready before a majority runs. In an outage, any pod must be able to start alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "flotilla.selector" . | nindent 6 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote .Values.volume.size }}}}
        {{- with .Values.volume.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  template:
    metadata:
      labels: {{ include "flotilla.texts" (merge (fromYaml (include "flotilla.selector" .)) .Values.podLabels) }}
      annotations: {{ include "flotilla.texts" (merge (dict "checksum/config" (include "flotilla.checksum" .)) .Values.podAnnotations) }}
    spec:
      {{- include "flotilla.pod" . | nindent 6 }}
        {{- include "flotilla.files" (list . "config" "cluster") | nindent 8 }}
      terminationGracePeriodSeconds: {{ include "flotilla.grace" . }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromYaml (include "flotilla.selector" .))) }}
      {{- if eq .Values.antiAffinity "required" }}
      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]}}
      {{- else if eq .Values.antiAffinity "preferred" }}
      affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]}}
      {{- end }}
      containers:
        - command: [flotilla, serve]
          {{- include "flotilla.container" . | nindent 10 }}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- include "flotilla.advertise" . | nindent 12 }}
          ports:
            - {name: registry, containerPort: 5000}
            - {name: ops, containerPort: 5001}
            - {name: cluster, containerPort: 5100}
          # The public port is closed while a node waits.
          startupProbe: {httpGet: {path: /livez, port: ops}, periodSeconds: 2, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /livez, port: ops}, timeoutSeconds: 5, failureThreshold: 6}
          # A degraded node answers 200, so that the Service serves pulls without a majority.
          readinessProbe: {httpGet: {path: /readyz, port: ops}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
          # Services and ingresses need a moment to notice that a pod stops.
          lifecycle: {preStop: {exec: {command: [sleep, "3"]}}}
