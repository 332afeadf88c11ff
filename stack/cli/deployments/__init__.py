"""The commands that deploy compose files, or show what that would change."""
