# What `make try-kubernetes` installs: a cluster that fits on one small Kubernetes node.
# values.jq adds the values that depend on the Kubernetes cluster.
operator:
  replicas: 1
cluster:
  enabled: true
  spec:
    superNodes:
      replicas: 3
      storage: {size: 1Gi}
pools:
  main:
    replicas: 2
    memory: 64Mi
    # Rootless clusters report no ephemeral storage.
    storage: {size: 1Gi, request: false}
demoOrigin:
  enabled: true
