# A mirror for one registry. The preset also caches images that need a token, and lets the registry authorise
# each client. containerd uses a Service's address, so the site has every host name.
apiVersion: shoal.dev/v1alpha1
kind: CacheSite
metadata:
  name: registry
spec:
  clusterRef: {name: shoal}
  preset: registry
  hosts: ["*"]
  origin: https://registry.example.com
  registries: [registry.example.com]
