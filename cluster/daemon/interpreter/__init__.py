"""Prepares the Python process of a daemon, and makes sure that it ends."""
