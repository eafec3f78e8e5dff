{{- /* The first Job applies the policy before an upgrade changes anything, so a mistake in it stops the upgrade. It does nothing
unless a pod is ready. The second one waits for that. */}}
{{- if and .Values.policy (not .Values.recover.pod) }}
{{- if gt (len (toJson .Values.policy)) 200000 }}
{{- fail "policy has more than 200 kB, which Kubernetes cannot pass to a Job: use `flotillactl policy apply`" }}
{{- end }}
{{- $name := include "flotilla.name" . }}
{{- $addresses := list }}
{{- range until (int (include "flotilla.replicas" .)) }}
{{- $addresses = append $addresses (printf "%s-%d.%s:5100" $name . (include "flotilla.peers" $)) }}
{{- end }}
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
  backoffLimit: 1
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
      containers:
        - {{- include "flotilla.anyContainer" $ | nindent 10 }}
          command:
            - sh
            - -c
            - |
              while :; do
                for FLOTILLA_ADDRESS in {{ join " " $addresses }}; do
                  export FLOTILLA_ADDRESS
                  if timeout 10 flotillactl status --json 2>/dev/null | grep -q '"readiness": *"ready"'; then
                    exec flotillactl policy apply /policy/policy.yml "$@"
                  fi
                done
                echo "no pod is ready"
                {{ ternary "sleep 2" "exit 0" $waits }}
              done
            - sh
          args: {{ $.Values.policyArguments | default list | toJson }}
          env:
            - {name: FLOTILLA_CA, value: /cluster/ca.crt}
            - {name: FLOTILLA_CERT, value: /cluster/tls.crt}
            - {name: FLOTILLA_KEY, value: /cluster/tls.key}
          volumeMounts:
            - {name: policy, mountPath: /policy, readOnly: true}
            - {name: cluster, mountPath: /cluster, readOnly: true}
{{- end }}
{{- end }}
