"""Queries the nodes from the leader, for the doctor and for network statistics."""
