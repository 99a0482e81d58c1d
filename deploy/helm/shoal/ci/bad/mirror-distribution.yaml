# refused: distribution
mirror: {distribution: k8s}
