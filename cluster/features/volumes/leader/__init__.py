"""Directs work on volumes from the leader, by steps that it sends to nodes."""
