{{- if eq ((.Values.mirror | default dict).distribution | default "") "gke" }}
# Outside of kube-system, GKE admits pods of this priority class only if a quota covers them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ include "shoal.cluster" . }}-mirror
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "shoal.labels" (list . "mirror") | nindent 4 }}
spec:
  hard:
    # More than a cluster has Kubernetes nodes.
    pods: 100k
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
{{- end }}
