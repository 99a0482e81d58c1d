# refused: no operator would manage it
operator: {namespaces: [team-b]}
cluster: {enabled: true}
