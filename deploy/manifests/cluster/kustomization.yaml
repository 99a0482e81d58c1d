# A cluster of three super-nodes and a pool of two nodes, without a site yet: deploy/examples/ has
# some.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - namespace.yaml
  - cluster.yaml
configurations:
  - images.yaml
  - names.yaml
