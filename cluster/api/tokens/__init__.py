"""Limits what a token sees, and how much of a manager's time and memory it takes."""
