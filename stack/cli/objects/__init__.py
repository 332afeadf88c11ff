"""The commands for single services, networks, secrets and configs."""
