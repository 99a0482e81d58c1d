{{/* The minimum that the operator needs in namespaces with clusters: it has no access to other kinds, and
cannot list secrets. */}}
{{- define "shoal.rules" -}}
- apiGroups: [shoal.dev]
  resources: [cacheclusters, cachepools, cachesites, cachepurges, cacheprefetches, cachepins, cachemembers]
  verbs: [get, list, watch]
# The operator may delete finished purges and prefetches, and the pins of images once pinImages is removed.
- apiGroups: [shoal.dev]
  resources: [cachepurges, cacheprefetches, cachepins]
  verbs: [delete]
# An annotation lets a restored CachePin keep its content.
- apiGroups: [shoal.dev]
  resources: [cachepins]
  verbs: [patch]
- apiGroups: [shoal.dev]
  resources: [cachemembers]
  verbs: [create, patch, delete]
- apiGroups: [shoal.dev]
  resources:
    - cacheclusters/status
    - cachepools/status
    - cachemembers/status
    - cachesites/status
    - cachepurges/status
    - cacheprefetches/status
    - cachepins/status
  verbs: [patch]
# Some API servers require this permission to set owner references.
- apiGroups: [shoal.dev]
  resources: [cacheclusters/finalizers, cachepools/finalizers, cachemembers/finalizers]
  verbs: [update]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, create, patch, delete]
# Before a member stops, the operator checks that its next pod fits.
- apiGroups: [""]
  resources: [resourcequotas]
  verbs: [list]
# A cluster may select by label the namespaces whose sites it accepts.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get]
- apiGroups: [""]
  resources: [serviceaccounts, configmaps, secrets]
  verbs: [get, create, patch]
# The operator deletes the objects that route clients to a pool when they are removed from its spec.
- apiGroups: [""]
  resources: [services]
  verbs: [get, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [get, create, patch, delete]
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes]
  verbs: [get, create, patch, delete]
- apiGroups: [monitoring.coreos.com]
  resources: [podmonitors]
  verbs: [get, create, patch, delete]
# A pool with perMachine has a DaemonSet.
- apiGroups: [apps]
  resources: [daemonsets]
  verbs: [get, list, watch, create, patch, delete]
# A site is purged after each rollout of the Deployment that it names.
- apiGroups: [apps]
  resources: [deployments]
  verbs: [get, list, watch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, create, patch, delete]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- if .Values.operator.pinNamespaces }}
# A cluster with pinImages has one CachePin per image.
- apiGroups: [shoal.dev]
  resources: [cachepins]
  verbs: [create]
{{- end }}
{{- if .Values.operator.certManager }}
- apiGroups: [cert-manager.io]
  resources: [certificates]
  verbs: [get, create, patch]
{{- end }}
{{- end -}}
