# refused: defualt_s
cluster: {enabled: true}
sites:
  docs:
    hosts: [docs.example.com]
    origin: http://docs.docs.svc
    path: [{prefix: /a/, ttl: {defualt_s: 60}}]
