# A mirror for one registry, and for the usual public ones ("..."). The preset caches images that need a
# token too, and lets the registry authorise each client. containerd uses a Service's address, so the site
# has every host name.
apiVersion: shoal.dev/v1alpha1
kind: CacheSite
metadata:
  name: registry
spec:
  clusterRef: {name: shoal}
  preset: registry
  hosts: ["*"]
  origin: https://registry.example.com
  registries: [registry.example.com, "..."]
