"""``stack alert``: manages the webhooks that are told about problems."""
