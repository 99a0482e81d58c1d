{{- if include "shoal.outdated" . }}
{{- $name := printf "%s-definitions" (include "shoal.name" .) }}
{{- $operator := .Values.operator }}
# Helm creates the CRDs in crds/ if they are missing, but never updates them. This job updates them before
# the rest of an upgrade. It may write only these CRDs, and only while it runs.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "definitions") | nindent 4 }}
  annotations:
    {{- include "shoal.hook" -2 | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "shoal.labels" (list . "definitions") | nindent 4 }}
  annotations:
    {{- include "shoal.hook" -2 | nindent 4 }}
rules:
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      {{- range $path, $_ := .Files.Glob "crds/*.yaml" }}
      - {{ ($.Files.Get $path | fromYaml).metadata.name }}
      {{- end }}
    verbs: [get, create, patch, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "shoal.labels" (list . "definitions") | nindent 4 }}
  annotations:
    {{- include "shoal.hook" -1 | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
{{- if .Values.networkPolicy.enabled }}
---
# A hook too, because the job runs before Helm applies the release's other policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "definitions") | nindent 4 }}
  annotations:
    {{- include "shoal.hook" -2 | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "shoal.selector" (list . "definitions") | nindent 6 }}
  policyTypes: [Egress]
  egress:
    {{- include "shoal.apiEgress" . | nindent 4 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "definitions") | nindent 4 }}
  annotations:
    {{- include "shoal.hook" 0 | nindent 4 }}
spec:
  backoffLimit: 3
  # Helm itself waits for five minutes by default.
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels:
        {{- include "shoal.selector" (list . "definitions") | nindent 8 }}
        # A mesh's sidecar would keep the job from ending, and the API server is outside the mesh.
        sidecar.istio.io/inject: "false"
      annotations:
        linkerd.io/inject: disabled
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      {{- with include "shoal.pull" . }}
      {{- . | nindent 6 }}
      {{- end }}
      securityContext:
        {{- include "shoal.podSecurity" . | nindent 8 }}
      containers:
        - name: definitions
          image: {{ include "shoal.image" (list . $operator.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: [crds, --apply]
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
            limits:
              memory: 128Mi
          securityContext:
            {{- include "shoal.containerSecurity" . | nindent 12 }}
      nodeSelector:
        {{- merge dict ($operator.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") | toYaml | nindent 8 }}
      {{- with $operator.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $operator.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
