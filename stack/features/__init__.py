"""The commands of each feature, in packages named like those of `cluster.features`."""
