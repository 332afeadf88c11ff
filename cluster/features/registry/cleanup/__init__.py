"""Removes the images and the build cache that the cluster has brought and no longer needs."""
