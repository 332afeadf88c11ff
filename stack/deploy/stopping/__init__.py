"""Stops and removes services and stacks."""
