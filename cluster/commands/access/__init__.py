"""Manages deploy tokens, and decides what they may do."""
