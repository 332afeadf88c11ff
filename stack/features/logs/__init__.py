"""Searching the logs on all nodes for ``stack logs``, and ``stack cluster logs``."""
