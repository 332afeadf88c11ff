"""Finds out who has sent a request, and refuses forged ones."""
