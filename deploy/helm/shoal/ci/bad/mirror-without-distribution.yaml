# refused: set mirror.distribution
mirror: {registries: [docker.io]}
