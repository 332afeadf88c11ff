"""Has the kernel forget closed connections sooner on the way of visitors, for `data_plane`."""

from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from cluster.network.kernel.namespaces import inside

TIMEOUT_S: Final = 10
"""This covers a repeated last packet. With the kernel's two minutes, 64 connections a second would
fill the table of a server with 1 GB of memory, which then drops new ones."""

AFTER_RESET_S: Final = 1
"""If a server has reset a connection, some kernels give its client's port the same task again.

`Conntrack` does not delete such an entry, so it has to expire before a drained task stops.
"""


class _Timeout(NamedTuple):
    state: str
    kernels_s: int
    ours_s: int


_TIMEOUTS: Final = (_Timeout("time_wait", 120, TIMEOUT_S), _Timeout("close", 10, AFTER_RESET_S))


class ClosedConnections:
    """The namespaces that have the shorter times."""

    def __init__(self) -> None:
        self._done: set[str] = set()

    def shorten_in(self, namespaces: set[str]) -> None:
        """Change the settings in those that are new, unless a container's `sysctls` have."""
        self._done &= namespaces
        for namespace in namespaces - self._done:
            with suppress(OSError), inside(namespace):  # a container is starting or has ended
                for state, kernels_s, ours_s in _TIMEOUTS:
                    setting = Path(f"/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_{state}")
                    if int(setting.read_text()) == kernels_s:
                        setting.write_text(str(ours_s))
                self._done.add(namespace)
