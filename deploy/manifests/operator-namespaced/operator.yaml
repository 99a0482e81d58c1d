# Written by deploy/manifests/render.sh from deploy/helm/shoal: change that.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shoal-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shoal-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
rules:
  - apiGroups: [shoal.dev]
    resources: [cacheclusters, cachepools, cachesites, cachepurges, cacheprefetches, cachepins, cachemembers]
    verbs: [get, list, watch]
  # The operator may delete finished purges and prefetches, and the pins of images once pinImages is removed.
  - apiGroups: [shoal.dev]
    resources: [cachepurges, cacheprefetches, cachepins]
    verbs: [delete]
  # An annotation lets a restored CachePin keep its content.
  - apiGroups: [shoal.dev]
    resources: [cachepins]
    verbs: [patch]
  - apiGroups: [shoal.dev]
    resources: [cachemembers]
    verbs: [create, patch, delete]
  - apiGroups: [shoal.dev]
    resources:
      - cacheclusters/status
      - cachepools/status
      - cachemembers/status
      - cachesites/status
      - cachepurges/status
      - cacheprefetches/status
      - cachepins/status
    verbs: [patch]
  # Some API servers require this permission to set owner references.
  - apiGroups: [shoal.dev]
    resources: [cacheclusters/finalizers, cachepools/finalizers, cachemembers/finalizers]
    verbs: [update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, create, patch, delete]
  # Before a member stops, the operator checks that its next pod fits.
  - apiGroups: [""]
    resources: [resourcequotas]
    verbs: [list]
  # A cluster may select by label the namespaces whose sites it accepts.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  - apiGroups: [""]
    resources: [serviceaccounts, configmaps, secrets]
    verbs: [get, create, patch]
  # The operator deletes the objects that route clients to a pool when they are removed from its spec.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [get, create, patch, delete]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes]
    verbs: [get, create, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [podmonitors]
    verbs: [get, create, patch, delete]
  # A pool with perMachine has a DaemonSet.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [get, list, watch, create, patch, delete]
  # A site is purged after each rollout of the Deployment that it names.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# A lease in the operator's namespace elects the active pod. Operators for different namespaces each have
# their own lease. The lease that they shared in version 0.1.0 is read-only.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shoal-operator-lease
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [shoal-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: shoal-operator
subjects:
  - kind: ServiceAccount
    name: shoal-operator
    namespace: shoal
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shoal-operator-lease
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: shoal-operator-lease
subjects:
  - kind: ServiceAccount
    name: shoal-operator
    namespace: shoal
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shoal-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: shoal
      app.kubernetes.io/instance: shoal
      app.kubernetes.io/component: operator
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: shoal
      app.kubernetes.io/instance: shoal
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shoal
        app.kubernetes.io/instance: shoal
        app.kubernetes.io/component: operator
    spec:
      serviceAccountName: shoal-operator
      automountServiceAccountToken: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: shoal-operator:0.5.0
          args:
            - run
            - --namespaces=shoal
            - --lease=shoal-operator
            - --listen=0.0.0.0:8081
            - --log-level=info
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: POD_IPS
              valueFrom:
                fieldRef:
                  fieldPath: status.podIPs
          ports:
            - name: metrics
              containerPort: 8081
          startupProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 1
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: shoal
              app.kubernetes.io/instance: shoal
              app.kubernetes.io/component: operator
      nodeSelector:
        kubernetes.io/os: linux
---
# The operator needs DNS, the members' admin listeners and the API server. The chart cannot know that
# server's address, so it allows the usual ports unless the value networkPolicy.apiServer is set.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shoal-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: shoal
      app.kubernetes.io/instance: shoal
      app.kubernetes.io/component: operator
  policyTypes: [Ingress, Egress]
  egress:
    - ports:
        - {port: 9400, protocol: TCP}
      to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: shoal
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
    - to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: openshift-dns
      ports:
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
    - ports:
      - port: 443
        protocol: TCP
      - port: 6443
        protocol: TCP
      - port: 8443
        protocol: TCP
      - port: 16443
        protocol: TCP
  ingress:
    - ports:
        - {port: 8081, protocol: TCP}
