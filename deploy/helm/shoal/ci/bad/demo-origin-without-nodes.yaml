# refused: demoOrigin needs nodes
cluster: {enabled: true}
demoOrigin: {enabled: true}
