"""Validates services, networks, volumes, secrets and configs without the cluster's state.

Managers refuse the first problem of a request; `stack` reports all of them at their lines.
"""
