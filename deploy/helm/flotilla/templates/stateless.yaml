{{- if (.Values.stateless).kind }}
{{- /* `helm upgrade --reuse-values` does not bring the defaults of keys that an older chart lacked. */}}
{{- $defaults := dict "minReplicas" 2 "maxReplicas" 20 "cpuPercent" 70 "hostPort" 5050 "resources" (dict "requests" (dict "cpu" "500m" "memory" "256Mi")) }}
{{- $_ := set $defaults "containerd" (dict "configPath" "/etc/containerd/certs.d") }}
{{- if eq .Values.stateless.kind "DaemonSet" }}
{{- /* It runs on every machine, also on those with taints, and is idle most of the time. */}}
{{- $_ = set $defaults "resources" (dict "requests" (dict "cpu" "50m" "memory" "128Mi")) }}
{{- $_ = set $defaults "tolerations" (list (dict "operator" "Exists")) }}
{{- end }}
{{- $values := merge (deepCopy .Values.stateless) $defaults }}
{{- $name := print (include "flotilla.name" .) "-stateless" }}
{{- $selector := fromYaml (include "flotilla.statelessSelector" .) }}
{{- $isDeployment := eq $values.kind "Deployment" }}
{{- if and $isDeployment (or $values.zones $values.containerd.registries) }}
{{- fail "stateless.zones and stateless.containerd.registries need stateless.kind: DaemonSet" }}
{{- end }}

{{- $membersHaveTls := not (empty (fromJson (include "flotilla.tls" .))) }}
{{- if and $membersHaveTls $isDeployment (not (($values.config).http).tls) }}
{{- fail "the Service has TLS, and would lose it: set stateless.config.http.tls" }}
{{- end }}

{{- /* The addresses of the pods let a request go on at another member. The Service works while DNS still has old addresses. */}}
{{- $scheme := ternary "https" "http" $membersHaveTls }}
{{- $members := list (printf "%s://%s:5000" $scheme (include "flotilla.peers" .)) (printf "%s://%s-members.%s.svc:5000" $scheme (include "flotilla.name" .) .Release.Namespace) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "flotilla.name" . }}-members
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  selector: {{- include "flotilla.selector" . | nindent 4 }}
  ports:
    - {name: registry, port: 5000}

{{- range $group := include "flotilla.statelessGroups" . | fromJsonArray }}
{{- with $ }}
{{- $name := $group.name }}
{{- if gt (len $name) 63 }}{{ fail (print "the name of the Service " $name " has more than 63 characters: shorten the release's name") }}{{ end }}
{{- $selector := deepCopy $selector }}
{{- $nodeSelector := deepCopy ($values.nodeSelector | default dict) }}
{{- if $group.zone }}
{{- $_ := set $selector "flotilla/zone" $group.zone }}
{{- $_ = set $nodeSelector "topology.kubernetes.io/zone" $group.zone }}
{{- end }}
{{- $section := dict "members" $members "peers" (printf "%s.%s.svc:5000" $name .Release.Namespace) }}
{{- $config := mergeOverwrite (dict "version" 0.1 "log" (dict "formatter" "json") "stateless" $section) (deepCopy ($values.config | default dict)) }}
{{- $config = mergeOverwrite $config (fromYaml "{http: {addr: ':5000', debug: {addr: ':5001'}}, stateless: {directory: /var/cache/flotilla}}") }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
data:
  config.yml: {{ toYaml $config | quote }}
---
# The name that has the addresses of all ready peers. The ServiceMonitor finds it by its component.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ set (fromYaml (include "flotilla.labels" .)) "app.kubernetes.io/component" "peers" | toJson }}
spec:
  clusterIP: None
  selector: {{ toJson $selector }}
  ports:
    - {name: registry, port: 5000}
    - {name: ops, port: 5001}
---
apiVersion: apps/v1
kind: {{ $values.kind }}
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ include "flotilla.podLabels" (list . $selector) }}
      annotations: {checksum/config: {{ toYaml $config | sha256sum | quote }}}
    spec:
      {{- $pod := fromYaml (include "flotilla.anyPod" .) }}
      {{- $_ := set $pod "nodeSelector" $nodeSelector }}
      {{- $_ = set $pod "tolerations" ($values.tolerations | default list) }}
      {{- toYaml $pod | nindent 6 }}
      automountServiceAccountToken: false
      priorityClassName: {{ $values.priorityClassName | default .Values.priorityClassName | quote }}
      terminationGracePeriodSeconds: {{ include "flotilla.grace" (dict "Values" (dict "config" $config)) }}
      {{- if $isDeployment }}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ toJson $selector }}}}
      {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: cache, emptyDir: {}}
        {{- range $number, $secret := $values.fileSecrets }}
        - {name: secret-{{ $number }}, secret: {secretName: {{ quote $secret }}}}
        {{- end }}
      {{- with $values.containerd.registries }}
        - {name: containerd, hostPath: {path: {{ quote $values.containerd.configPath }}, type: DirectoryOrCreate}}
      initContainers:
        - name: configure-containerd
          image: {{ include "flotilla.image" $ }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command: [sh, -c, {{ $.Files.Get "files/write-hosts.sh" | quote }}, write-hosts]
          args: {{ concat (list "/hosts" (toString $values.hostPort)) . | toJson }}
          resources: {{ toJson $values.resources }}
          # The directory belongs to root.
          securityContext: {runAsUser: 0, runAsNonRoot: false, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: containerd, mountPath: /hosts}
      {{- end }}
      containers:
        - command: [flotilla, serve]
          {{- set (fromYaml (include "flotilla.anyContainer" .)) "resources" $values.resources | toYaml | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/flotilla/config, readOnly: true}
            - {name: cache, mountPath: /var/cache/flotilla}
            {{- range $number, $secret := $values.fileSecrets }}
            - {name: secret-{{ $number }}, mountPath: /secrets/{{ $secret }}, readOnly: true}
            {{- end }}
          env:
            - {name: REGISTRY_CONFIGURATION_PATH, value: /etc/flotilla/config/config.yml}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: REGISTRY_STATELESS_ADVERTISE, value: "$(POD_IP):5000"}
          ports:
            - name: registry
              containerPort: 5000
              {{- if not $isDeployment }}
              hostIP: 127.0.0.1
              hostPort: {{ $values.hostPort }}
              {{- end }}
            - {name: ops, containerPort: 5001}
          livenessProbe: {httpGet: {path: /livez, port: ops}, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: ops}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
          # Services and ingresses need a moment to notice that a pod stops.
          lifecycle: {preStop: {exec: {command: [sleep, "3"]}}}
{{- end }}
{{- end }}
{{- if $isDeployment }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ $values.minReplicas }}
  maxReplicas: {{ $values.maxReplicas }}
  metrics:
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ $values.cpuPercent }}}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $selector }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{ toJson $selector }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 5000}]
      from: {{ toJson .Values.networkPolicy.clients }}
    - ports: [{port: 5000}]
      from: [{podSelector: {matchLabels: {{ toJson $selector }}}}]
    - ports: [{port: 5001}]
      from: {{ .Values.networkPolicy.monitoring | default (list (dict "podSelector" dict)) | toJson }}
{{- end }}
{{- end }}
