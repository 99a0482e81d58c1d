# Written by deploy/manifests/render.sh from deploy/helm/shoal: change that.
---
apiVersion: shoal.dev/v1alpha1
kind: CacheCluster
metadata:
  name: shoal
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: cluster
spec:
  image:
    repository: shoal
    tag: 0.5.0
---
apiVersion: shoal.dev/v1alpha1
kind: CachePool
metadata:
  name: nodes
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: pool
spec:
  clusterRef:
    name: shoal
  replicas: 2
