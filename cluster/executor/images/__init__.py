"""Pulls the images of tasks, and removes unused ones."""
