"""Decides what the relative paths that a project mounts become in a cluster."""
