# An image mirror from one value.
mirror: {distribution: gke}
