{{- if and .Values.operator.enabled .Values.operator.pinNamespaces }}
{{- $name := printf "%s-workloads" (include "shoal.operator" .) }}
{{- $labels := include "shoal.labels" (list . "operator") }}
{{- $all := has "*" .Values.operator.pinNamespaces }}
{{- $kind := ternary "ClusterRole" "Role" $all }}
{{- range $namespace := ternary (list "*") .Values.operator.pinNamespaces $all }}
---
# For a cluster's pinImages, the operator reads the images of pods and workloads.
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  {{- if not $all }}
  namespace: {{ $namespace }}
  {{- end }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [{{ ternary "list" "get" $all }}]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [daemonsets, deployments, replicasets, statefulsets]
    verbs: [list, watch]
  - apiGroups: [batch]
    resources: [cronjobs, jobs]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- if not $all }}
  namespace: {{ $namespace }}
  {{- end }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "shoal.account" $ }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
