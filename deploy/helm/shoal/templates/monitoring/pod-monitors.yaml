{{- include "shoal.mirror" . -}}
{{- if include "shoal.podMonitors" . }}
{{- $monitor := .Values.monitoring.podMonitor }}
{{- if .Values.operator.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "shoal.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "operator") | nindent 4 }}
    {{- with $monitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "shoal.selector" (list . "operator") | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ $monitor.interval }}
{{- end }}
{{- if .Values.cluster.enabled }}
---
# Scrapes each member under its own name: dashboards identify members by `pod` and clusters by `cluster`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "shoal.cluster" . }}-members
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "cluster") | nindent 4 }}
    {{- with $monitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "shoal.members" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      interval: {{ $monitor.interval }}
      {{- if include "shoal.adminHttps" . }}
      tlsConfig:
        ca:
          secret:
            name: {{ include "shoal.cluster" . }}-ca
            key: ca.crt
        # Every member's certificate has this name, and none has a pod's address.
        serverName: member.shoal.internal
      {{- end }}
      relabelings:
        {{- if include "shoal.adminHttps" . }}
        # Pods that the operator has not replaced yet still serve plain HTTP.
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_annotation_shoal_dev_admin_scheme]
          regex: (https)
          targetLabel: __scheme__
        {{- end }}
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_shoal_dev_cluster]
          targetLabel: {{ .Values.monitoring.clusterLabel }}
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_shoal_dev_pool]
          targetLabel: pool
{{- end }}
{{- end }}
