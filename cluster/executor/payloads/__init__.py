"""Turns tasks and networks into requests to the engine."""
