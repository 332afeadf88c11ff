"""Measures resource usage on every node."""
