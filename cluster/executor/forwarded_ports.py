"""Connects to a port of a task from inside its network namespace, for `container_access`."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, suppress
from typing import Any, Final

from cluster.errors import Unavailable
from cluster.system.open_files import is_reserved

EnterNetwork = Callable[[str], AbstractContextManager[None]]
"""Moves the calling thread into the network namespace at a path, until the context ends."""

_CONNECT_TIMEOUT_S: Final = 5.0


async def connect_inside(enter: EnterNetwork, settings: dict[str, Any], port: int) -> socket.socket:
    """Connect to a container's loopback, or else to an address in its ``NetworkSettings``.

    Raises:
        Unavailable: nothing listens there, or this node has too many connections.
    """
    networks = (settings.get("Networks") or {}).values()
    own = (one.get(key) for one in networks for key in ("IPAddress", "GlobalIPv6Address"))
    for address in ("127.0.0.1", "::1", *filter(None, own)):
        with suppress(OSError), ExitStack() as stack:
            with enter(settings["SandboxKey"]):
                family = socket.AF_INET6 if ":" in address else socket.AF_INET
                opened = stack.enter_context(socket.socket(family, proto=socket.IPPROTO_TCP))
            if is_reserved(opened.fileno()):
                raise Unavailable("the task's node has too many open files: close some connections")
            opened.settimeout(0)
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                await asyncio.get_running_loop().sock_connect(opened, (address, port))
            stack.pop_all()
            return opened
    raise Unavailable(f"the task accepts no connections on port {port}: check the port and its log")
