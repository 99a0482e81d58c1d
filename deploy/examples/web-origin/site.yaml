# Everything under docs.example.com comes from one web server, and is kept as long as its
# Cache-Control says.
apiVersion: shoal.dev/v1alpha1
kind: CacheSite
metadata:
  name: docs
spec:
  clusterRef: {name: shoal}
  hosts: [docs.example.com]
  origin: https://docs-origin.example.com
  # A slow origin is given up after five seconds; stale copies are served where the response's
  # stale-if-error allows that.
  first_byte_timeout_ms: 5000
---
# After a deployment: whoever applies this again under a new name purges again.
apiVersion: shoal.dev/v1alpha1
kind: CachePurge
metadata:
  name: docs-2026-01
spec:
  clusterRef: {name: shoal}
  purges:
    - {site: docs, tag: nav}
  ttlSecondsAfterFinished: 86400
