"""Translates between the compose model and the objects of the Docker Engine API, without I/O."""
