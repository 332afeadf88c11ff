"""Has the kernel forget closed connections sooner on the way of visitors, for `data_plane`.

Each namespace tracks a closed connection for two minutes, and drops new ones when its table is
full. On a server with 1 GB of memory, 64 connections a second would fill it.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.network.kernel.namespaces import inside

_SETTING: Final = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_time_wait")
_KERNELS_TIMEOUT_S: Final = 120
TIMEOUT_S: Final = 10
"""This covers a repeated last packet. The kernel allows as long after a reset."""


class ClosedConnections:
    """The namespaces that have the shorter time."""

    def __init__(self) -> None:
        self._done: set[str] = set()

    def shorten_in(self, namespaces: set[str]) -> None:
        """Change the setting in those that are new, unless a container's `sysctls` have."""
        self._done &= namespaces
        for namespace in namespaces - self._done:
            with suppress(OSError), inside(namespace):  # a container is starting or has ended
                if int(_SETTING.read_text()) == _KERNELS_TIMEOUT_S:
                    _SETTING.write_text(str(TIMEOUT_S))
                self._done.add(namespace)
