"""Names the states of tasks that both ends of the API tell apart."""

from typing import Final

ENDED: Final = ("complete", "shutdown", "failed", "rejected", "orphaned", "remove")
"""States that a task never leaves."""
