"""Delivers a project's files to a volume, and keeps what containers have written there."""
