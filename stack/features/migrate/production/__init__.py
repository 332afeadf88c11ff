"""``stack migrate --write-overrides``: the steps from a migrated server to production, as files."""
