"""``stack proxy``: the built-in HTTPS reverse proxy."""
