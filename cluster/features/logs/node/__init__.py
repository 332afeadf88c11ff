"""The logs on the disk of one node."""
