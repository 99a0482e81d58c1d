{{- include "shoal.mirror" . -}}
{{- if .Values.cluster.enabled }}
{{- $https := include "shoal.adminHttps" . }}
{{- $test := .Values.test | default dict }}
{{- /* A classic sidecar keeps the pod running. A native one ends with it, and still passes strict mTLS. */}}
{{- $native := dict "sidecar.istio.io/nativeSidecar" "true" "config.alpha.linkerd.io/proxy-enable-native-sidecar" "true" }}
{{- /* `helm test --logs` needs pods that have one container, and that stay after they have passed. */}}
{{- range $check := list "request" "status" }}
{{- with $ }}
---
# `helm test`: a super-node responds and reports all members, and a node answers a request at the clients'
# Service.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "shoal.name" . }}-test{{ if eq $check "status" }}-status{{ end }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "test") | nindent 4 }}
    {{- with $test.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    {{- merge dict ($test.podAnnotations | default dict) $native | toYaml | nindent 4 }}
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  nodeSelector: {kubernetes.io/os: linux}
  automountServiceAccountToken: false
  {{- with include "shoal.pull" . }}
  {{- . | nindent 2 }}
  {{- end }}
  securityContext:
    {{- include "shoal.podSecurity" . | nindent 4 }}
  containers:
    {{- $service := printf "%s.%s.svc" (include "shoal.cluster" .) .Release.Namespace }}
    {{- $url := $test.url }}
    {{- $hosts := list }}
    {{- range .Values.sites }}
    {{- $hosts = concat $hosts (.hosts | default list) }}
    {{- end }}
    {{- with include "shoal.demoOrigin" . }}
    {{- $hosts = append $hosts . }}
    {{- end }}
    {{- $looping := include "shoal.loopingHost" . }}
    - name: {{ $check }}
      image: {{ include "shoal.image" (list . .Values.image) }}
      {{- with .Values.image.pullPolicy }}
      imagePullPolicy: {{ . }}
      {{- end }}
      resources:
        requests:
          cpu: 10m
          memory: 32Mi
        limits:
          memory: 128Mi
      securityContext:
        {{- include "shoal.containerSecurity" . | nindent 8 }}
      args:
      {{- if eq $check "request" }}
        - get
        - --head
        - --connect-to={{ $service }}:80
        {{- if $looping }}
        # As the pool's proxy sends it. No proxy is trusted, so this fails: set cluster.spec.trustedProxies.
        - "--header=X-Forwarded-Proto: https"
        - --fail-on=301,308
        {{- $url = printf "http://%s/" $looping }}
        {{- else if $url }}
        - --fail
        {{- end }}
        - {{ $url | default (printf "http://%s/" (first $hosts | default $service | replace "*" "test")) | quote }}
      {{- if $hosts }}
      # No site has the host, or its origin fails. Older images ignore the variable.
      env:
        - {name: SHOAL_GET_FAIL_ON, value: "421,502,503,504"}
      {{- end }}
      {{- else }}
        - status
        - --admin={{ ternary "https" "http" (eq $https "on") }}://{{ include "shoal.cluster" . }}-super.{{ .Release.Namespace }}.svc:9400
        {{- if $https }}
        - --admin-ca=/etc/shoal/ca/ca.crt
        {{- end }}
        - --timeout=10s
      # Visitors of the last minute have looped. Older images ignore the variable.
      env:
        - {name: SHOAL_STATUS_FAIL_ON, value: site_loops}
      {{- if $https }}
      volumeMounts:
        - name: ca
          mountPath: /etc/shoal/ca
          readOnly: true
  # Only the CA's certificate: its key may be in the same secret.
  volumes:
    - name: ca
      secret:
        secretName: {{ include "shoal.cluster" . }}-ca
        items: [{key: ca.crt, path: ca.crt}]
      {{- end }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
