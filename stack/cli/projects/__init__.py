"""Prepares a compose project for other commands, and has ``stack check`` and ``config``."""
