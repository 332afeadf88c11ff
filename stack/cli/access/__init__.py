"""The commands that give access to the cluster, and show who has used it."""
