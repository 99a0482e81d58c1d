# Everything at once, with digests.
registry: registry.example.com/team
image:
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  pullPolicy: IfNotPresent
  pullSecrets: [{name: registry}]
operator:
  image:
    repository: shoal-operator
    digest: sha256:fedcba9876543210fedcba9876543210fedcba9876543210fedcba9876543210
  certManager: true
  pinNamespaces: ["*"]
  podLabels: {team: edge}
  podAnnotations: {example.com/why: test}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{key: dedicated, operator: Exists}]
  affinity: {nodeAffinity: {}}
  priorityClassName: system-cluster-critical
  args: [--identity=fixed]
  env: [{name: RUST_BACKTRACE, value: "1"}]
cluster:
  enabled: true
  spec:
    superNodes:
      replicas: 5
      storage: {size: 20Gi, storageClassName: fast}
    telemetry:
      otlp: {endpoint: "https://otel-collector.monitoring.svc", ratio: 0.01}
    tls:
      issuer: CertManager
      adminHttps: true
      issuerRef: {name: shoal, kind: ClusterIssuer}
    pinImages:
      namespaceSelector: {matchLabels: {example.com/pin: images}}
      copies: 3
    serviceAccount:
      annotations: {azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000001}
    config: {identity.azure_hosts: team.azurecr.io}
pools:
  main:
    replicas: 6
    storage: {size: 50Gi, type: Volume}
    autoscaling: {minReplicas: 3, maxReplicas: 12, originSavedPercent: 5}
  edge:
    replicas: 2
    pod:
      labels: {azure.workload.identity/use: "true"}
sites:
  docs:
    hosts: [docs.example.com, "*.docs.example.com"]
    origin: https://docs-origin.example.com
    # Both spellings, at both levels.
    host_header: client
    firstByteTimeoutMs: 5s
    path:
      - {prefix: /api/, hostHeader: origin, ttl: {default_s: 5, maxS: 1min}}
nodeLocal:
  enabled: true
  pool: edge
  nodePort: 0
monitoring:
  podMonitor: {enabled: true, labels: {release: prometheus}}
  prometheusRule: {enabled: true}
  dashboards: {enabled: true, annotations: {grafana_folder: Shoal}}
networkPolicy:
  enabled: true
  clients: [{ipBlock: {cidr: 10.0.0.0/8}}]
  monitors: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  origins: [{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [169.254.0.0/16]}}]}]
loadTest:
  enabled: true
  reportClaim: reports
  args: [--min-offload=50]
demoOrigin:
  enabled: true
