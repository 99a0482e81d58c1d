{{- include "shoal.mirror" . -}}
{{- if .Values.cluster.enabled }}
{{- $cluster := include "shoal.cluster" . }}
{{- $image := .Values.cluster.spec.image }}
{{- if not $image }}
{{- $own := .Values.image }}
{{- $image = dict "repository" (include "shoal.repository" (list . $own)) }}
{{- if $own.digest }}
{{- $_ := set $image "digest" $own.digest }}
{{- else }}
{{- $_ := set $image "tag" ($own.tag | default .Chart.AppVersion) }}
{{- end }}
{{- with $own.pullPolicy }}{{- $_ := set $image "pullPolicy" . }}{{- end }}
{{- with $own.pullSecrets }}{{- $_ := set $image "pullSecrets" . }}{{- end }}
{{- end }}
apiVersion: shoal.dev/v1alpha1
kind: CacheCluster
metadata:
  name: {{ $cluster }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "cluster") | nindent 4 }}
  annotations:
    shoal.dev/chart-image: {{ toJson $image | quote }}
spec:
  image:
    {{- include "shoal.field" (list . "CacheCluster" $cluster "image" $image) | fromJson | toYaml | nindent 4 }}
  {{- with omit .Values.cluster.spec "image" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- range $name, $spec := .Values.pools }}
---
apiVersion: shoal.dev/v1alpha1
kind: CachePool
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list $ "pool") | nindent 4 }}
  {{- if hasKey $spec "replicas" }}
  annotations:
    shoal.dev/chart-replicas: {{ toJson $spec.replicas | quote }}
  {{- end }}
spec:
  clusterRef:
    name: {{ $cluster }}
  {{- if and $.Values.nodeLocal.enabled (eq $name $.Values.nodeLocal.pool) (not (hasKey $spec "perMachine")) }}
  perMachine: true
  {{- end }}
  {{- if hasKey $spec "replicas" }}
  replicas: {{ include "shoal.field" (list $ "CachePool" $name "replicas" $spec.replicas) }}
  {{- end }}
  {{- with omit $spec "replicas" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- range $name, $spec := .Values.sites }}
---
apiVersion: shoal.dev/v1alpha1
kind: CacheSite
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list $ "site") | nindent 4 }}
spec:
  clusterRef:
    name: {{ $cluster }}
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- end }}
