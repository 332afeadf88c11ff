"""Runs a node as a worker, a manager or the leader."""
