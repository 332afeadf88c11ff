"""Logs that outlive their containers: nodes keep them, and search them with the live ones."""
