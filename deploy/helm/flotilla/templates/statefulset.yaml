{{- define "flotilla.statefulSet" -}}
{{- $selector := fromYaml (include "flotilla.selector" .) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "flotilla.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
  annotations:
    flotilla/chart: {{ quote .Chart.Name }}
    {{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "flotilla.name" .) }}
    {{- with ternary (dig "metadata" "annotations" "flotilla/recover-revision" "" $running) .Release.Revision (empty .Values.recover.pod) }}
    flotilla/recover-revision: {{ quote . }}
    {{- end }}
spec:
  replicas: {{ ternary (int (include "flotilla.replicas" .)) 0 (empty .Values.recover.pod) }}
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
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
  template:
    metadata:
      labels: {{ include "flotilla.podLabels" (list . $selector .Values.podLabels) }}
      annotations: {{ include "flotilla.texts" (merge (dict "checksum/config" (include "flotilla.checksum" .)) .Values.podAnnotations) }}
    spec:
      {{- include "flotilla.pod" . | nindent 6 }}
        {{- include "flotilla.files" (list . (include "flotilla.configSuffix" .) "cluster") | nindent 8 }}
        {{- include "flotilla.blobs" . | nindent 8 }}
      terminationGracePeriodSeconds: {{ include "flotilla.grace" . }}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
      {{- $apart := dict }}
      {{- if eq .Values.antiAffinity "required" }}
      {{- $apart = dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
      {{- else if eq .Values.antiAffinity "preferred" }}
      {{- $apart = dict "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term))) }}
      {{- end }}
      affinity: {{ merge (deepCopy (.Values.affinity | default dict)) $apart | toJson }}
      {{- $spread := .Values.topologySpreadConstraints }}
      {{- if kindIs "invalid" $spread }}
      {{- $spread = list (dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway") }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $spread }}
        - {{ set (deepCopy .) "labelSelector" (.labelSelector | default (dict "matchLabels" $selector)) | toJson }}
        {{- else }} []
        {{- end }}
      containers:
        - command: [flotilla, serve]
          {{- include "flotilla.container" . | nindent 10 }}
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- include "flotilla.advertise" . | nindent 12 }}
            # Since version 1.35, Kubernetes copies this label from the machine.
            - {name: FLOTILLA_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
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
{{- end }}
{{- $statefulSet := include "flotilla.statefulSet" . }}
{{- include "flotilla.guards" (list . (fromYaml $statefulSet)) }}
{{ $statefulSet }}
