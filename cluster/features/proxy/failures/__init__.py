"""Notices the domains whose requests mostly fail, from a sample that each proxy keeps."""
