{{/* A dashboard in whose queries another label replaces `cluster`. */}}
{{- define "shoal.dashboard" -}}
{{- $label := index . 0 -}}
{{- $board := index . 1 -}}
{{- range $before, $after := dict "cluster=~" "%s=~" "namespace, cluster" "namespace, %s" ", cluster)" ", %s)" "{{cluster}}" "{{%s}}" -}}
{{- $board = replace $before (printf $after $label) $board -}}
{{- end -}}
{{- $board -}}
{{- end -}}
{{- if include "shoal.on" (list .Values.monitoring.dashboards.enabled .Values.operator.enabled) }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "shoal.name" $ }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list $ "monitoring") | nindent 4 }}
    {{- with $.Values.monitoring.dashboards.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $.Values.monitoring.dashboards.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{ base $path }}: |
    {{- include "shoal.dashboard" (list $.Values.monitoring.clusterLabel ($.Files.Get $path | trim)) | nindent 4 }}
{{- end }}
{{- end }}
