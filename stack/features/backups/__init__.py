"""``stack backup``: backups of volumes on other nodes and off-site, and of the cluster."""
