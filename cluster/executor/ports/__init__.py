"""Finds out whether a container accepts connections on the ports of its domains."""
