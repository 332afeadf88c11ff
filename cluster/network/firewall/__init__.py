"""Reads the host's firewall, and opens it for forwarded traffic."""
