"""Finds what a change of services would take from a stack, or open; see `guard`."""
