"""The only tests that `scripts/test` runs a second time when they have failed.

Each entry has a test's name as pytest prints it, and the reason why it can fail although nothing is
wrong with a change. Look for the cause first, and remove the entry together with the cause.
"""

UNSTABLE: dict[str, str] = {}
