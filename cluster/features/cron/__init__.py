"""Cron jobs: services that run on a schedule."""
