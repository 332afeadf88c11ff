"""Prepares the secrets, configs and project paths that a container mounts."""
