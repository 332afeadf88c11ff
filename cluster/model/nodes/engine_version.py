"""Differences between releases of the Docker Engine, by version."""

import re
from typing import Final

Release = tuple[int, int, int]

_NUMBERS: Final = re.compile(r"(\d{1,9})\.(\d{1,9})(?:\.(\d{1,9}))?")

HAS_START_INTERVAL: Final = (25, 0, 0)
"""The first release that supports a health check's `start_interval`."""

_KEEPS_INTERNAL_NAMES: Final = (
    ((23, 0, 11), (24, 0, 0)),
    ((25, 0, 5), (26, 0, 0)),
    ((26, 0, 0), (26, 1, 3)),
)

_FIRST_THAT_MAPS: Final = (28, 0, 0)
_FIRST_THAT_MAPS_NO_MORE: Final = (29, 1, 0)

_FIRST_THAT_CRASHES: Final = (29, 0, 0)
_LAST_THAT_CRASHES: Final = (29, 0, 2)

CRASH: Final = "crashes when a task with a published port or a domain stops"
CRASH_REMEDY: Final = "install Docker Engine 29.0.3 or newer"


def release(version: str) -> Release | None:
    """Parse a version such as ``20.10.24+dfsg1``; None if it is invalid."""
    found = _NUMBERS.match(version)
    return None if found is None else (int(found[1]), int(found[2]), int(found[3] or 0))


def keeps_internal_names(version: str) -> bool:
    """Whether containers that are only in internal networks cannot resolve names.

    The resolver of these releases forwards no queries of containers without a gateway, not even to
    a resolver inside the network.
    """
    parsed = release(version)
    return parsed is not None and any(
        first <= parsed < after for first, after in _KEEPS_INTERNAL_NAMES
    )


def maps_own_address(version: str) -> bool:
    """Whether ``/etc/hosts`` has an IPv4 address from a plugin as ``::ffff:10.0.1.5``."""
    parsed = release(version)
    return parsed is not None and _FIRST_THAT_MAPS <= parsed < _FIRST_THAT_MAPS_NO_MORE


def crashes_with_plugins(version: str) -> bool:
    """Whether the engine crashes when a container with a gateway leaves a plugin's network.

    These releases unlock a mutex that they do not hold (moby/moby#51557).
    """
    parsed = release(version)
    return parsed is not None and _FIRST_THAT_CRASHES <= parsed <= _LAST_THAT_CRASHES
