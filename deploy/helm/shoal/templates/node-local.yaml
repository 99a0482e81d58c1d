{{- if .Values.nodeLocal.enabled }}
# This Service routes each pod to the Shoal node on the same Kubernetes node. External clients use a
# Kubernetes node's address and port. Neither is ever routed to another Kubernetes node. Pods and programs
# on a Kubernetes node must use the Service: if they use a Kubernetes node's address and port, kube-proxy
# may route them to any Shoal node.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "shoal.cluster" . }}-local
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "node-local") | nindent 4 }}
spec:
  type: NodePort
  internalTrafficPolicy: Local
  externalTrafficPolicy: Local
  selector:
    {{- include "shoal.members" . | nindent 4 }}
    shoal.dev/pool: {{ .Values.nodeLocal.pool }}
  ports:
    - name: http
      port: 80
      targetPort: http
      {{- with .Values.nodeLocal.nodePort }}
      nodePort: {{ . }}
      {{- end }}
    {{- if .Values.cluster.spec.clientTls }}
    - {name: https, port: 443, targetPort: https}
    {{- end }}
{{- end }}
