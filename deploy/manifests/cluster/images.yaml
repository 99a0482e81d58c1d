# Lets `images` in a kustomization change the members' image.
images:
  - kind: CacheCluster
    path: spec/image/repository
  - kind: CachePool
    path: spec/image/repository
