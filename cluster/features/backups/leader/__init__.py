"""Runs backups, restore tests and failovers from the leader."""
