"""Compares what visitors get from Compose and from a cluster, for `scripts/soak visitors`."""
