"""Finds an unused port."""

import errno
import random
import socket
from collections import deque

PORTS = range(20_000, 30_000)
"""The kernel chooses higher ports, so no connection of another test takes one of these meanwhile."""

_recent: deque[int] = deque(maxlen=100)
"""The callers may not have bound these ports yet."""


def free_port() -> int:
    """Return the number of a TCP port that no socket has, on any IPv4 address."""
    while True:
        port = random.SystemRandom().choice(PORTS)  # forked processes must not draw the same
        if port in _recent:
            continue
        with socket.socket() as probe:
            try:
                probe.bind(("", port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                _recent.append(port)
                return port
