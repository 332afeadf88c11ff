"""Defines what the client `stack` and the daemon `stackd` must agree on in the Engine API."""
