"""Keeps the log of a SQLite database that a container mounts as a single file."""
