"""Makes, keeps, verifies and restores backups on one node."""
