"""Builds the package for hosts, for an installed client and for `scripts/package` alike."""
