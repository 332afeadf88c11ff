"""The disk space that backups, images and tasks must leave free."""

RESERVE_SHARE = 0.05
MIN_RESERVE_BYTES = 64 * 1024**2
MAX_RESERVE_BYTES = 2 * 1024**3


def reserve_bytes(total_bytes: int) -> int:
    """Return what new data must leave free on a disk, for the logs and files of what runs."""
    return min(MAX_RESERVE_BYTES, max(MIN_RESERVE_BYTES, int(total_bytes * RESERVE_SHARE)))


def room_bytes(*, free_bytes: int, total_bytes: int) -> int:
    """Return how much new data fits on a disk."""
    return max(0, free_bytes - reserve_bytes(total_bytes))
