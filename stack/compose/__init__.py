"""Loads compose files into a typed model that is checked and has all defaults filled in."""
