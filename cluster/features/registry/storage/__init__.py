"""Keeps pushed images on the disk of every manager."""
