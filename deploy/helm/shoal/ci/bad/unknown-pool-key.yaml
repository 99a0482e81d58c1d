# refused: clasName
cluster: {enabled: true}
pools:
  main: {ingress: {clasName: nginx}}
