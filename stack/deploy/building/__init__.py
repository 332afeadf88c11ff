"""Builds the images of a project."""
