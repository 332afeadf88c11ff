"""Decides what is backed up, when and where, and which backup is restored; pure."""
