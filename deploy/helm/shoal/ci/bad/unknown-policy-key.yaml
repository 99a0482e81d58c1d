# refused: matchLabel
networkPolicy:
  enabled: true
  clients: [{podSelector: {matchLabel: {app: proxy}}}]
