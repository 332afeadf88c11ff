"""``stack volume``: lists, moves, saves and loads named volumes."""
