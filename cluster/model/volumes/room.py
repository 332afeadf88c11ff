"""The disk space and the inodes that backups, images and tasks must leave free."""

RESERVE_SHARE = 0.05
MIN_RESERVE_BYTES = 64 * 1024**2
MAX_RESERVE_BYTES = 2 * 1024**3
MAX_RESERVE_INODES = 100_000
"""About as many as ext4 has for `MAX_RESERVE_BYTES`."""


def reserve_bytes(total_bytes: int) -> int:
    """Return what new data must leave free on a disk, for the logs and files of what runs."""
    return min(MAX_RESERVE_BYTES, max(MIN_RESERVE_BYTES, int(total_bytes * RESERVE_SHARE)))


def reserve_inodes(total_inodes: int) -> int:
    """Return how many inodes new data must leave free; 0 if the file system reports none."""
    return min(MAX_RESERVE_INODES, int(total_inodes * RESERVE_SHARE))


def room_bytes(*, free_bytes: int, total_bytes: int) -> int:
    """Return how much new data fits on a disk."""
    return max(0, free_bytes - reserve_bytes(total_bytes))
