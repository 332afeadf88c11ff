"""Pins the images of services to digests, and has the nodes pull them."""
