"""Alerts: messages to webhooks about the problems that the doctor finds, and heartbeats."""
