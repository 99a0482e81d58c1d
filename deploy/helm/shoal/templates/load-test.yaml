{{- if .Values.loadTest.enabled }}
{{- $test := .Values.loadTest }}
{{- $name := printf "%s-load-test" (include "shoal.name" .) }}
{{- $cluster := include "shoal.cluster" . }}
{{- /* A job's pod template is immutable, and Helm re-creates missing objects. An upgrade therefore leaves
an existing job unchanged, and creates another only for a new value of `run`, which is recorded on the
origin. */}}
{{- $run := toString $test.run }}
{{- $job := include "shoal.loadTestJob" . }}
{{- $there := lookup "batch/v1" "Job" .Release.Namespace $job }}
{{- $origin := lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-origin" $name) }}
{{- $ran := and $origin (eq $run (dig "metadata" "annotations" "shoal.dev/run" "" $origin)) }}
{{- $adminHttps := and $test.purges (include "shoal.adminHttps" .) }}
# The origin derives every byte of its objects from seed, path and offset, so the client can verify every
# byte.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-origin
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "load-test-origin") | nindent 4 }}
  {{- with $run }}
  annotations:
    shoal.dev/run: {{ . | quote }}
  {{- end }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "shoal.selector" (list . "load-test-origin") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "shoal.selector" (list . "load-test-origin") | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      {{- with include "shoal.pull" . }}
      {{- . | nindent 6 }}
      {{- end }}
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        {{- include "shoal.podSecurity" . | nindent 8 }}
      containers:
        - name: origin
          image: {{ include "shoal.image" (list . $test.image) }}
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
            periodSeconds: 1
          resources:
            {{- toYaml $test.resources | nindent 12 }}
          securityContext:
            {{- include "shoal.containerSecurity" . | nindent 12 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-origin
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "load-test-origin") | nindent 4 }}
spec:
  selector:
    {{- include "shoal.selector" (list . "load-test-origin") | nindent 4 }}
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
    {{- include "shoal.labels" (list . "load-test") | nindent 4 }}
spec:
  clusterRef:
    name: {{ $cluster }}
  hosts: [{{ $test.host | quote }}]
  origin: http://{{ $name }}-origin.{{ .Release.Namespace }}.svc:9000
{{- if $test.purges }}
---
# The nodes' admin listeners: nodes carry out purges, and the Service for clients does not expose that
# port.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "load-test") | nindent 4 }}
spec:
  selector:
    {{- include "shoal.members" . | nindent 4 }}
    shoal.dev/role: node
  ports:
    - name: admin
      port: 9400
      targetPort: admin
{{- end }}
{{- if or $there (not $ran) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "load-test") | nindent 4 }}
{{- if $there }}
spec:
  {{- toYaml $there.spec | nindent 2 }}
{{- else }}
spec:
  # A missed threshold is a result and is not retried. Only a run that could not start, because the
  # cluster is not ready yet, is retried: after 10 s, 20 s, 40 s and so on.
  backoffLimit: 6
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes:
          containerName: load-test
          operator: In
          values: [2, 64]
  ttlSecondsAfterFinished: {{ int $test.ttlSecondsAfterFinished }}
  template:
    metadata:
      labels:
        {{- include "shoal.selector" (list . "load-test") | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- with include "shoal.pull" . }}
      {{- . | nindent 6 }}
      {{- end }}
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        {{- include "shoal.podSecurity" . | nindent 8 }}
      # Fetches one object through the cluster before the load starts: nodes are then ready and know the
      # site.
      initContainers:
        - name: ready
          image: {{ include "shoal.image" (list . $test.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            - run
            {{- include "shoal.edge" . | nindent 12 }}
            - --duration=1s
            - --rate=1
            - --objects=1
            - --prefix=ready
          resources:
            {{- toYaml $test.resources | nindent 12 }}
          securityContext:
            {{- include "shoal.containerSecurity" . | nindent 12 }}
      containers:
        - name: load-test
          image: {{ include "shoal.image" (list . $test.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            {{- if $test.scenario }}
            - play
            - {{ $test.scenario }}
            {{- else }}
            - run
            {{- end }}
            {{- include "shoal.edge" . | nindent 12 }}
            - --origin=http://{{ $name }}-origin.{{ .Release.Namespace }}.svc:9000
            {{- if not $test.scenario }}
            - --duration={{ $test.duration }}
            - --rate={{ int $test.rate }}
            - --objects={{ int $test.objects }}
            - --zipf={{ $test.zipf }}
            - --max-origin-ratio={{ $test.maxOriginRatio }}
            {{- end }}
            {{- if $test.purges }}
            - --admin={{ ternary "https" "http" (not (empty $adminHttps)) }}://{{ $name }}-admin.{{ .Release.Namespace }}.svc:9400
            {{- end }}
            {{- if $adminHttps }}
            - --admin-ca=/etc/shoal/ca/ca.crt
            {{- end }}
            - --json
            - --html={{ if $test.reportClaim }}/report/load-test.html{{ else }}-{{ end }}
            {{- with $test.args }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if $test.purges }}
          env:
            - name: SHOAL_TOKEN
              valueFrom:
                secretKeyRef:
                  name: {{ $cluster }}-shared
                  key: operator-token
          {{- end }}
          resources:
            {{- toYaml $test.resources | nindent 12 }}
          securityContext:
            {{- include "shoal.containerSecurity" . | nindent 12 }}
          {{- if or $test.reportClaim $adminHttps }}
          volumeMounts:
            {{- if $test.reportClaim }}
            - name: report
              mountPath: /report
            {{- end }}
            {{- if $adminHttps }}
            - name: ca
              mountPath: /etc/shoal/ca
              readOnly: true
            {{- end }}
      volumes:
        {{- with $test.reportClaim }}
        - name: report
          persistentVolumeClaim:
            claimName: {{ . }}
        {{- end }}
        {{- if $adminHttps }}
        # Only the CA's certificate: its key may be in the same secret.
        - name: ca
          secret:
            secretName: {{ $cluster }}-ca
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
          {{- end }}
{{- end }}
{{- end }}
{{- end }}
