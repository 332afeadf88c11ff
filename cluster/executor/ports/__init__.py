"""Finds out whether a container accepts connections for its domains, or as a backend."""
