# What docs/kubernetes-web.md assumes: an ingress class, and the application. Each response of the
# application differs, so a body shows whether it was stored.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: shop, namespace: cdn}
data:
  nginx.conf: |
    daemon off;
    master_process off;
    pid /tmp/nginx.pid;
    events {}
    http {
        client_body_temp_path /tmp/body;
        proxy_temp_path /tmp/proxy;
        fastcgi_temp_path /tmp/fastcgi;
        uwsgi_temp_path /tmp/uwsgi;
        scgi_temp_path /tmp/scgi;
        access_log off;
        default_type text/html;
        server {
            listen 8080;
            location / {
                add_header Cache-Control max-age=600;
                return 200 "$request_id\n";
            }
            location /no-lifetime { return 200 "$request_id\n"; }
        }
    }
---
apiVersion: v1
kind: Service
metadata: {name: shop, namespace: cdn}
spec:
  selector: {app: shop}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: cdn}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      volumes: [{name: tmp, emptyDir: {}}, {name: config, configMap: {name: shop}}]
      containers:
        - name: nginx
          image: nginx:proof
          args: [-e, /dev/stderr, -c, /config/nginx.conf]
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
          volumeMounts: [{name: tmp, mountPath: /tmp}, {name: config, mountPath: /config}]
