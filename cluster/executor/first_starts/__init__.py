"""Notices when a container was interrupted while it set empty storage up."""
