"""``stack image``: pushes images to the registry that is built into the cluster."""
