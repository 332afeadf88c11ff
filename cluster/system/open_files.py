"""Reserves file descriptors for the daemon's own work, such as log segments and engine connections.

Servers close a new client connection if its descriptor `is_reserved`.
"""

import resource
from typing import Final

_FILES_PER_RESERVED: Final = 4  # so at most a quarter of a low limit is reserved
_FILES_WITHOUT_LIMIT: Final = 1 << 20  # the most that Linux allows a process by default

_MAX_RESERVED: Final = 256


def is_reserved(descriptor: int, *, for_administrators: bool = False) -> bool:
    """Return whether the descriptor of a new client connection is in the reserved range.

    The kernel assigns the lowest free number, so the number shows how many are in use.

    Args:
        descriptor: the descriptor.
        for_administrators: the client uses the node's local socket; half of the reserve is for
            these.
    """
    limit = file_limit()
    reserved = min(_MAX_RESERVED, limit // _FILES_PER_RESERVED)
    return descriptor >= limit - (reserved // 2 if for_administrators else reserved)


def file_limit() -> int:
    """Return the current limit of open files of this process."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return limit if limit != resource.RLIM_INFINITY else _FILES_WITHOUT_LIMIT
