"""Tasks: their states, hooks, templates and host names, and the volumes that they need."""
