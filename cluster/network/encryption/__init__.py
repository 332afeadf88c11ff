"""Carries encrypted networks through WireGuard."""
