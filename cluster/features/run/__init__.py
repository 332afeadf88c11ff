"""One-off tasks, which ``stack run`` starts with the settings of a service."""
