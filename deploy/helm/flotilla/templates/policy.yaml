{{- /* The first Job applies the policy before an upgrade changes anything, so a mistake in it stops the upgrade. It does nothing
unless a pod is ready. The second one waits for that. */}}
{{- if and .Values.policy (not .Values.recover.pod) }}
{{- if gt (len (toJson .Values.policy)) 200000 }}
{{- fail "policy has more than 200 kB, which Kubernetes cannot pass to a Job: use `flotillactl policy apply`" }}
{{- end }}
{{- $name := include "flotilla.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-policy
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" . | nindent 4 }}
data: {sha256: {{ sha256sum .Values.policy | quote }}}
{{- range $job, $hooks := dict "pre-policy" "pre-upgrade" "policy" "post-install,post-upgrade" }}
{{- $waits := eq $job "policy" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "flotilla.hookName" (list $ $job) }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hooks }}
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # The pod that it has found may be about to restart.
  backoffLimit: {{ ternary 2 1 $waits }}
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 86400
  template:
    {{- $metadata := fromYaml (include "flotilla.jobMetadata" (list $ "policy")) }}
    {{- $_ := set $metadata.annotations "flotilla/policy" $.Values.policy }}
    metadata: {{ toJson $metadata }}
    spec:
      {{- include "flotilla.job" $ | nindent 6 }}
        - {name: policy, downwardAPI: {items: [{path: policy.yml, fieldRef: {fieldPath: "metadata.annotations['flotilla/policy']"}}]}}
        - {name: cluster, secret: {secretName: {{ $.Values.clusterSecret | default (print $name "-cluster") | quote }}, optional: {{ not $waits }}}}
      {{- if $waits }}
      initContainers:
        - {{- include "flotilla.policyContainer" (list $ "wait" "exit 0" "sleep 2") | nindent 10 }}
      {{- end }}
      containers:
        {{- $apply := `flotillactl policy plan /policy/policy.yml && flotillactl policy apply /policy/policy.yml "$@"; exit` }}
        {{- if $waits }}
        {{- /* Of several Jobs that have waited, only that of the newest policy may apply it. */}}
        {{- $apply = printf `[ "$NEWEST" = %s ] || { echo "another policy has replaced this one"; exit 0; }; %s` (sha256sum $.Values.policy) $apply }}
        {{- end }}
        - {{- include "flotilla.policyContainer" (list $ "apply" $apply (ternary "exit 1" "exit 0" $waits)) | nindent 10 }}
{{- end }}
{{- end }}

{{/* For a list of the context, the container's name, its commands if a pod is ready, and those if none is. */}}
{{- define "flotilla.policyContainer" -}}
{{- $root := first . }}
{{- $name := include "flotilla.name" $root }}
{{- set (fromYaml (include "flotilla.anyContainer" $root)) "name" (index . 1) | toYaml }}
command:
  - sh
  - -c
  - |
    while :; do
      for number in {{ until (int (include "flotilla.replicas" $root)) | join " " }}; do
        export FLOTILLA_ADDRESS={{ $name }}-$number.{{ include "flotilla.peers" $root }}:5100
        if timeout 10 flotillactl status --json 2>/dev/null | grep -q '"readiness": *"ready"'; then
          {{ index . 2 }}
        fi
      done
      echo "no pod is ready"
      {{ index . 3 }}
    done
  - sh
args: {{ $root.Values.policyArguments | default list | toJson }}
env:
  - {name: FLOTILLA_CA, value: /cluster/ca.crt}
  - {name: FLOTILLA_CERT, value: /cluster/tls.crt}
  - {name: FLOTILLA_KEY, value: /cluster/tls.key}
  # Kubernetes reads it when the container starts.
  - {name: NEWEST, valueFrom: {configMapKeyRef: {name: {{ $name }}-policy, key: sha256, optional: true}}}
volumeMounts:
  - {name: policy, mountPath: /policy, readOnly: true}
  - {name: cluster, mountPath: /cluster, readOnly: true}
{{- end }}
