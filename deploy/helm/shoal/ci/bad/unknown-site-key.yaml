# refused: cookie
cluster: {enabled: true}
sites:
  docs:
    hosts: [docs.example.com]
    origin: http://docs.docs.svc
    cookie: {bypass: [session]}
