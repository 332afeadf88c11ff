"""Deploys, locks, rolls back and removes whole stacks."""
