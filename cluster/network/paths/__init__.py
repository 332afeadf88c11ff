"""Probes the paths to other nodes, and keeps connections away from those that are out of reach."""
