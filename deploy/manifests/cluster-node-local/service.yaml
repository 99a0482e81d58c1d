# Written by deploy/manifests/render.sh from deploy/helm/shoal: change that.
---
# This Service routes each pod to the Shoal node on the same Kubernetes node. External clients use a
# Kubernetes node's address and port. Neither is ever routed to another Kubernetes node. Pods and programs
# on a Kubernetes node must use the Service: if they use a Kubernetes node's address and port, kube-proxy
# may route them to any Shoal node.
apiVersion: v1
kind: Service
metadata:
  name: shoal-local
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: node-local
spec:
  type: NodePort
  internalTrafficPolicy: Local
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: shoal
    shoal.dev/cluster: shoal
    shoal.dev/pool: nodes
  ports:
    - name: http
      port: 80
      targetPort: http
      nodePort: 30080
