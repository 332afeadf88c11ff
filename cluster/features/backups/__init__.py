"""Backups of volumes, on other nodes and off-site, with restore tests and failover."""
