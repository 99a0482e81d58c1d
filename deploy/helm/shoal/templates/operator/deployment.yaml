{{- if .Values.operator.enabled }}
{{- $operator := .Values.operator }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "shoal.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "operator") | nindent 4 }}
spec:
  replicas: {{ $operator.replicas }}
  selector:
    matchLabels:
      {{- include "shoal.selector" (list . "operator") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "shoal.selector" (list . "operator") | nindent 8 }}
        {{- with $operator.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $operator.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "shoal.account" . }}
      automountServiceAccountToken: true
      {{- with include "shoal.pull" . }}
      {{- . | nindent 6 }}
      {{- end }}
      securityContext:
        {{- include "shoal.podSecurity" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "shoal.image" (list . $operator.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            - run
            {{- with $operator.namespaces }}
            - --namespaces={{ join "," . }}
            - --lease={{ include "shoal.operator" $ }}
            {{- end }}
            {{- with $operator.pinNamespaces }}
            - --pin-namespaces={{ join "," . }}
            {{- end }}
            {{- with $operator.startupTaintSeconds }}
            - --startup-taint-timeout={{ . }}
            {{- end }}
            - --listen=0.0.0.0:8081
            - --log-level={{ $operator.logLevel }}
            - --log-format={{ $operator.logFormat }}
            {{- with $operator.args }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_IPS
              valueFrom:
                fieldRef:
                  fieldPath: status.podIPs
            {{- with $operator.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: metrics
              containerPort: 8081
          startupProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 1
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
          resources:
            {{- toYaml $operator.resources | nindent 12 }}
          securityContext:
            {{- include "shoal.containerSecurity" . | nindent 12 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "operator") | nindent 14 }}
      nodeSelector:
        {{- merge dict ($operator.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") | toYaml | nindent 8 }}
      {{- $starting := $operator.startupTaintSeconds | empty | ternary list (list (dict "key" "shoal.dev/starting" "operator" "Exists")) }}
      {{- with concat ($operator.tolerations | default list) $starting }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $operator.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $operator.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
{{- if gt (int $operator.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "shoal.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "operator") | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "shoal.selector" (list . "operator") | nindent 6 }}
{{- end }}
{{- end }}
