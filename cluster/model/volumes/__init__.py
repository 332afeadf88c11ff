"""Volumes: their homes, and the records of their backups, restores and failovers."""
