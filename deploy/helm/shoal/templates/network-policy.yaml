{{- include "shoal.mirror" . -}}
{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- if .Values.cluster.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "shoal.cluster" . }}-members
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "network") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "shoal.members" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Clients.
    - ports:
        - {port: 8080, protocol: TCP}
        - {port: 8443, protocol: TCP}
      {{- if $policy.clients }}
      from:
        {{- toYaml $policy.clients | nindent 8 }}
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "test") | nindent 14 }}
        {{- if .Values.loadTest.enabled }}
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "load-test") | nindent 14 }}
        {{- end }}
      {{- end }}
    # Other members. /cluster and the status page query every member's admin listener.
    - ports:
        - {port: 7400, protocol: TCP}
        - {port: 9400, protocol: TCP}
      from:
        - podSelector:
            matchLabels:
              {{- include "shoal.members" . | nindent 14 }}
    # The admin listener: the operator makes control calls, monitors read metrics, and `helm test` reads
    # the status.
    - ports:
        - {port: 9400, protocol: TCP}
      from:
        {{- if .Values.operator.enabled }}
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "operator") | nindent 14 }}
        {{- else }}
        # The operator of another release, or of the plain manifests: its namespace is unknown.
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ include "shoal.application" . }}
              app.kubernetes.io/component: operator
        {{- end }}
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "test") | nindent 14 }}
        {{- if and .Values.loadTest.enabled .Values.loadTest.purges }}
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "load-test") | nindent 14 }}
        {{- end }}
        {{- if $policy.monitors }}
        {{- toYaml $policy.monitors | nindent 8 }}
        {{- else }}
        - podSelector: {}
        {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "shoal.members" . | nindent 14 }}
      ports:
        - {port: 7400, protocol: TCP}
        - {port: 9400, protocol: TCP}
    # DNS.
    {{- include "shoal.dnsEgress" . | nindent 4 }}
    # Origins.
    {{- if $policy.origins }}
    {{- toYaml $policy.origins | nindent 4 }}
    {{- if .Values.loadTest.enabled }}
    - to:
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "load-test-origin") | nindent 14 }}
      ports:
        - {port: 9000, protocol: TCP}
    {{- end }}
    {{- if include "shoal.demoOrigin" . }}
    - to:
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list . "demo-origin") | nindent 14 }}
      ports:
        - {port: 9000, protocol: TCP}
    {{- end }}
    {{- with ($.Values.cluster.spec.telemetry | default dict).otlp }}
    # The trace collector.
    {{- if $policy.traces }}
    {{- toYaml $policy.traces | nindent 4 }}
    {{- else }}
    - ports:
        - {port: {{ include "shoal.port" .endpoint }}, protocol: TCP}
    {{- end }}
    {{- end }}
    {{- else }}
    - {}
    {{- end }}
{{- /* The chart's other pods need policies where the namespace denies all traffic by default. */}}
{{- range $client := compact (list "test" (ternary "load-test" "" .Values.loadTest.enabled)) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "shoal.name" $ }}-{{ $client }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list $ "network") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "shoal.selector" (list $ $client) | nindent 6 }}
  policyTypes: [Egress]
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "shoal.members" $ | nindent 14 }}
        - podSelector:
            matchLabels:
              {{- include "shoal.selector" (list $ "load-test-origin") | nindent 14 }}
    # As for members, which covers the control plane of a mesh.
    {{- include "shoal.egress" $policy.origins | nindent 4 }}
{{- end }}
{{- $demo := ternary "" "demo-origin" (empty (include "shoal.demoOrigin" .)) }}
{{- range $origin := compact (list $demo (ternary "load-test-origin" "" .Values.loadTest.enabled)) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "shoal.name" $ }}-{{ $origin }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list $ "network") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "shoal.selector" (list $ $origin) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {}
{{- end }}
{{- end }}
{{- if .Values.operator.enabled }}
---
# The operator needs DNS, the members' admin listeners and the API server. The chart cannot know that
# server's address, so it allows the usual ports unless the value networkPolicy.apiServer is set.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "shoal.operator" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "operator") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "shoal.selector" (list . "operator") | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    - ports:
        - {port: 9400, protocol: TCP}
      to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: shoal
    {{- include "shoal.apiEgress" . | nindent 4 }}
  ingress:
    - ports:
        - {port: 8081, protocol: TCP}
      {{- with $policy.monitors }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
