# For people who may make roles in their own namespaces alone.
crds:
  upgrade: false
operator:
  namespaces: [shoal-system, team-a]
  pinNamespaces: [team-a]
  userRoles: false
  replicas: 1
cluster:
  enabled: true
  name: cdn
pools:
  # The pool of nodeLocal may have a fixed number of nodes.
  main: {replicas: 3, perMachine: false}
nodeLocal:
  enabled: true
  pool: main
networkPolicy:
  enabled: true
