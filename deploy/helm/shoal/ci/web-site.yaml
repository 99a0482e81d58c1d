# The values of docs/kubernetes-web.md.
cluster:
  enabled: true
  spec: {trustedProxies: [10.244.0.0/16]}
pools:
  main: {ingress: {className: nginx, tlsSecretName: shop-tls}}
sites:
  shop:
    preset: app
    hosts: [shop.example.com]
    origin: http://shop.cdn.svc
    https: {redirect: true}
    deployment: shop
