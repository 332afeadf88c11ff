"""Publishes ports on the host, and limits them to their allowed sources."""
