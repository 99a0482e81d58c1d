# Derives chart values from the list of Kubernetes nodes and from $registry.

# If loading an image has failed, a kubelet must not request its name from the default public registry.
{image: {pullPolicy: (if $registry == "" then "Never" else "IfNotPresent" end)}}

# minikube's default volumes are writable only by root, except on its primary node.
+ if any(.items[]; .metadata.labels["minikube.k8s.io/primary"] == "true")
  then {cluster: {spec: {superNodes: {pod: {nodeSelector: {"minikube.k8s.io/primary": "true"}}}}}}
  else {} end
