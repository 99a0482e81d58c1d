# Lets references follow the objects that a kustomization renames, as with `namePrefix`.
nameReference:
  - kind: CacheCluster
    fieldSpecs:
      - {kind: CachePin, path: spec/clusterRef/name}
      - {kind: CachePool, path: spec/clusterRef/name}
      - {kind: CachePrefetch, path: spec/clusterRef/name}
      - {kind: CachePurge, path: spec/clusterRef/name}
      - {kind: CacheSite, path: spec/clusterRef/name}
      - {kind: PodMonitor, path: spec/selector/matchLabels/shoal.dev\/cluster}
      - {kind: Service, path: spec/selector/shoal.dev\/cluster}
  - kind: CachePool
    fieldSpecs:
      - {kind: CachePrefetch, path: spec/to/pool}
      - {kind: Service, path: spec/selector/shoal.dev\/pool}
  - kind: CacheSite
    fieldSpecs:
      - {kind: CacheCluster, path: spec/pinImages/site}
      - {kind: CachePin, path: spec/site}
      - {kind: CachePrefetch, path: spec/names/site}
      - {kind: CachePurge, path: spec/purges/site}
  - kind: Secret
    version: v1
    fieldSpecs:
      - {kind: CacheCluster, path: spec/clientTls/moreSecretNames}
      - {kind: CacheCluster, path: spec/clientTls/secretName}
      - {kind: CacheCluster, path: spec/image/pullSecrets/name}
      - {kind: CacheCluster, path: spec/pinImages/loginSecretName}
      - {kind: CacheCluster, path: spec/superNodes/pod/caBundles/secret}
      - {kind: CacheCluster, path: spec/superNodes/pod/env/valueFrom/secretKeyRef/name}
      - {kind: CacheCluster, path: spec/superNodes/pod/volumes/secret}
      - {kind: CacheCluster, path: spec/tls/caSecretName}
      - {kind: CachePin, path: spec/loginSecretName}
      - {kind: CachePool, path: spec/image/pullSecrets/name}
      - {kind: CachePool, path: spec/ingress/tlsSecretName}
      - {kind: CachePool, path: spec/pod/caBundles/secret}
      - {kind: CachePool, path: spec/pod/env/valueFrom/secretKeyRef/name}
      - {kind: CachePool, path: spec/pod/volumes/secret}
      - {kind: CachePrefetch, path: spec/loginSecretName}
      - {kind: CachePurge, path: spec/loginSecretName}
  - kind: ConfigMap
    version: v1
    fieldSpecs:
      - {kind: CacheCluster, path: spec/superNodes/pod/caBundles/configMap}
      - {kind: CacheCluster, path: spec/superNodes/pod/env/valueFrom/configMapKeyRef/name}
      - {kind: CacheCluster, path: spec/superNodes/pod/volumes/configMap}
      - {kind: CachePool, path: spec/pod/caBundles/configMap}
      - {kind: CachePool, path: spec/pod/env/valueFrom/configMapKeyRef/name}
      - {kind: CachePool, path: spec/pod/volumes/configMap}
  - kind: Issuer
    fieldSpecs:
      - {kind: CacheCluster, path: spec/tls/issuerRef/name}
