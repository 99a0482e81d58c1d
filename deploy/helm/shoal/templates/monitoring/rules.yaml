{{- $known := .Capabilities.APIVersions.Has "monitoring.coreos.com/v1/PrometheusRule" }}
{{- $auto := and .Values.operator.enabled $known }}
{{- if include "shoal.on" (list .Values.monitoring.prometheusRule.enabled $auto) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "shoal.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "monitoring") | nindent 4 }}
    {{- with .Values.monitoring.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := .Files.Get "files/alerts.yaml" | fromYaml }}
  {{- $runbooks := .Values.monitoring.prometheusRule.runbooks }}
  {{- /* Version 0.1.0 had these defaults, which lead nowhere; `helm upgrade --reuse-values` keeps them. */}}
  {{- $unpublished := list "https://shoal.dev/docs/runbooks" "https://shoal.dev/docs/alerts.md#" }}
  {{- if and $runbooks (not (has $runbooks $unpublished)) }}
  {{- range $group := $rules.groups }}
  {{- range $rule := $group.rules }}
  {{- with $rule.alert }}
  {{- $page := ternary (lower .) (printf "/%s.md" .) (hasSuffix "#" $runbooks) }}
  {{- $_ := set $rule.annotations "runbook_url" (print (trimSuffix "/" $runbooks) $page) }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- $label := .Values.monitoring.clusterLabel }}
  {{- range $group := $rules.groups }}
  {{- range $rule := $group.rules }}
  {{- $_ := set $rule "expr" (regexReplaceAll "\\bcluster\\b" $rule.expr $label) }}
  {{- range $key, $text := $rule.annotations }}
  {{- $_ := set $rule.annotations $key (replace "$labels.cluster" (print "$labels." $label) $text) }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- toYaml $rules | nindent 2 }}
{{- end }}
