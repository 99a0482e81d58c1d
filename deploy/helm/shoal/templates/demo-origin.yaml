{{- if include "shoal.demoOrigin" . }}
{{- $name := printf "%s-demo" (include "shoal.name" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-origin
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "demo-origin") | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "shoal.selector" (list . "demo-origin") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "shoal.selector" (list . "demo-origin") | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # The variables of a Service named shoal-... would look like Shoal's own.
      enableServiceLinks: false
      {{- with include "shoal.pull" . }}
      {{- . | nindent 6 }}
      {{- end }}
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        {{- include "shoal.podSecurity" . | nindent 8 }}
      containers:
        - name: origin
          image: {{ include "shoal.image" (list . .Values.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: [origin, --listen=0.0.0.0:9000]
          ports:
            - name: http
              containerPort: 9000
          readinessProbe:
            tcpSocket:
              port: http
            periodSeconds: 2
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
            limits:
              memory: 256Mi
          securityContext:
            {{- include "shoal.containerSecurity" . | nindent 12 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-origin
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "demo-origin") | nindent 4 }}
spec:
  selector:
    {{- include "shoal.selector" (list . "demo-origin") | nindent 4 }}
  ports:
    - name: http
      port: 9000
      targetPort: http
---
apiVersion: shoal.dev/v1alpha1
kind: CacheSite
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "site") | nindent 4 }}
spec:
  clusterRef:
    name: {{ include "shoal.cluster" . }}
  hosts: [{{ include "shoal.demoOrigin" . }}]
  origin: http://{{ $name }}-origin.{{ .Release.Namespace }}.svc:9000
{{- end }}
