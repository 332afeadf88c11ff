"""Volumes across nodes: list, remove, move, save and load them."""
