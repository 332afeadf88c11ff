"""The check runner behind `scripts/check` and `scripts/test`."""
