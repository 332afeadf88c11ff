"""Runs the example of high availability on three servers, for `scripts/soak availability`."""
