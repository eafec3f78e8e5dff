{{- $name := include "flotilla.name" . }}
{{- $files := dict (print $name "-" (include "flotilla.configSuffix" .)) (dict "config.yml" (include "flotilla.config" . | b64enc)) }}
{{- /* A pod can start again with any revision that Kubernetes remembers, so their Secrets stay in the release. */}}
{{- range (lookup "apps/v1" "ControllerRevision" .Release.Namespace "").items }}
  {{- if regexMatch (print "^" $name "-[a-z0-9]+$") .metadata.name }}
    {{- range dig "data" "spec" "template" "spec" "volumes" list . }}
      {{- $secret := (.secret).secretName | default "" }}
      {{- if and (regexMatch (print "^" $name "-config(-[0-9a-f]{10})?$") $secret) (eq .name "config") (not (hasKey $files $secret)) }}
        {{- with lookup "v1" "Secret" $.Release.Namespace $secret }}{{ $_ := set $files $secret .data }}{{ end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $secret, $data := $files }}
---
# A Secret, because `config` may have keys and passwords.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "flotilla.labels" $ | nindent 4 }}
  # Argo CD cannot see which revisions are in use.
  annotations: {argocd.argoproj.io/sync-options: Prune=false, argocd.argoproj.io/compare-options: IgnoreExtraneous}
data: {{ toJson $data }}
{{- end }}
