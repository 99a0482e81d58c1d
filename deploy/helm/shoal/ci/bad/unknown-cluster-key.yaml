# refused: adminHTTPS
cluster:
  enabled: true
  spec: {tls: {adminHTTPS: true}}
