"""Nodes: their specs and status, and the constraints that select them."""
