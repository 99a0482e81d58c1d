# Written by deploy/manifests/render.sh from deploy/helm/shoal: change that.
---
apiVersion: v1
kind: Service
metadata:
  name: shoal-load-test-origin
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: load-test-origin
spec:
  selector:
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: load-test-origin
  ports:
    - name: http
      port: 9000
      targetPort: http
---
# The origin derives every byte of its objects from seed, path and offset, so the client can verify every
# byte.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shoal-load-test-origin
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: load-test-origin
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: shoal
      app.kubernetes.io/instance: shoal
      app.kubernetes.io/component: load-test-origin
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shoal
        app.kubernetes.io/instance: shoal
        app.kubernetes.io/component: load-test-origin
    spec:
      automountServiceAccountToken: false
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: origin
          image: shoal-loadtest:0.5.0
          args: [origin, --listen=0.0.0.0:9000]
          ports:
            - name: http
              containerPort: 9000
          readinessProbe:
            tcpSocket:
              port: http
            periodSeconds: 1
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: shoal-load-test
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: load-test
spec:
  # A missed threshold is a result and is not retried. Only a run that could not start, because the
  # cluster is not ready yet, is retried: after 10 s, 20 s, 40 s and so on.
  backoffLimit: 6
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes:
          containerName: load-test
          operator: In
          values: [2, 64]
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shoal
        app.kubernetes.io/instance: shoal
        app.kubernetes.io/component: load-test
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # Fetches one object through the cluster before the load starts: nodes are then ready and know the
      # site.
      initContainers:
        - name: ready
          image: shoal-loadtest:0.5.0
          args:
            - run
            - --edge=http://shoal.shoal.svc
            - --host=load-test.shoal.invalid
            - --duration=1s
            - --rate=1
            - --objects=1
            - --prefix=ready
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
      containers:
        - name: load-test
          image: shoal-loadtest:0.5.0
          args:
            - play
            - quick-look
            - --edge=http://shoal.shoal.svc
            - --host=load-test.shoal.invalid
            - --origin=http://shoal-load-test-origin.shoal.svc:9000
            - --json
            - --html=-
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
---
apiVersion: shoal.dev/v1alpha1
kind: CacheSite
metadata:
  name: shoal-load-test
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: load-test
spec:
  clusterRef:
    name: shoal
  hosts: ["load-test.shoal.invalid"]
  origin: http://shoal-load-test-origin.shoal.svc:9000
