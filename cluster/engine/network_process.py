"""Client for ``stack-netd``, this node's network process: HTTP with JSON over its unix socket.

`cluster.agent.node_networks` sends it the node's view of the networks. The server is in
`cluster.network.netd_process`.
"""

import asyncio
import contextlib
import socket
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Final

import msgspec

from cluster.engine.errors import response_message
from cluster.engine.single_request import single_request
from cluster.errors import ClusterError, Unavailable
from cluster.model.messages.closed_ports import PortsOrder, PortsReport
from cluster.model.messages.diagnosis import DiagnosisOrder, NetworkDiagnosis
from cluster.model.messages.network_counters import NodeCounters
from cluster.model.networks.encryption import KeyStatus, NodeKey
from cluster.model.networks.network_view import NodeView
from cluster.model.networks.port_guard import ContainerGuards
from cluster.model.networks.reach import Reach

TIMEOUT_S: Final = 30.0
"""A process that has just started may have fifty networks to create."""

CHECK_INTERVAL_S: Final = 1.0
"""How long the result of a test connection is used."""

GRACE_S: Final = 10.0
"""How long a process may be unreachable, as while it restarts, before it counts as missing."""

_SHOWN_CHARACTERS: Final = 500
"""How much of a failure's message is kept: enough for a line of nft or of the kernel."""


class _Applied(msgspec.Struct):
    """The response to a view: what of it could not be applied, by network."""

    problems: dict[str, str] = {}


class NetworkProcessFailure(ClusterError):
    """The network process could not carry out a request."""


class NetworkProcessClient:
    """The network process behind a socket; each request has a connection of its own."""

    def __init__(self, path: Path, *, clock: Callable[[], float] = time.monotonic) -> None:
        """Use the socket at `path`; `clock` returns seconds."""
        self._socket = path
        self._clock = clock
        self._accepted_at: float | None = None

    def is_available(self) -> bool:
        """Whether this node has a network process, which may be restarting.

        A socket on which no process accepts connections counts for at most `GRACE_S`.
        """
        now = self._clock()
        if self._accepted_at is not None and now - self._accepted_at < CHECK_INTERVAL_S:
            return True
        if self.accepts():
            self._accepted_at = now
            return True
        if self._accepted_at is None or not self._socket.exists():
            return False
        return now - self._accepted_at < GRACE_S

    def accepts(self) -> bool:
        """Whether a process accepts connections right now; does not block."""
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
                connection.settimeout(0)
                connection.connect(str(self._socket))
        except BlockingIOError:  # its queue of connections is full
            return True
        except OSError:  # no process, or this one has too many open files
            return False
        return True

    async def wait_stopped(self) -> None:
        """Wait until the process that runs now has ended.

        Raises:
            ClusterError: none runs.
        """
        try:
            reader, writer = await asyncio.open_unix_connection(str(self._socket))
        except OSError as error:
            raise Unavailable(f"{self._socket}: {error.strerror or error}") from error
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read()
        self._accepted_at = self._clock()  # it may be starting again

    async def put_view(self, view: NodeView) -> Mapping[str, str]:
        """Apply a view; return when that is done.

        Returns:
            What could not be applied, by network ID or ``host``; the process keeps retrying.

        Raises:
            ClusterError: the view is not applied; retry.
        """
        body = await self._request("PUT", "/view", view)
        return _decoded(body, _Applied, "response").problems

    async def put_guards(self, guards: ContainerGuards) -> None:
        """Replace the guards of a container's ports; return when they are in the kernel.

        Raises:
            ClusterError: they may not be; retry.
        """
        await self._request("PUT", "/guards", guards)

    async def wait_settled(self) -> None:
        """Wait until no client is still connecting to tasks that the applied views have withdrawn.

        Raises:
            ClusterError: the process does not respond; retry.
        """
        await self._request("GET", "/settled")

    async def view(self) -> NodeView | None:
        """Return the view that was applied last, None if there is none.

        Raises:
            ClusterError: the process does not respond; retry.
        """
        body = await self._request("GET", "/view")
        return None if body == b"null" else _decoded(body, NodeView, "view")

    async def next_reach(self, known: Reach) -> Reach:
        """Wait a while for the node's reach to differ from `known`; errors as of `diagnose`."""
        return _decoded(await self._request("POST", "/reach", known), Reach, "reach")

    async def diagnose(self, order: DiagnosisOrder) -> NetworkDiagnosis:
        """Test the paths to other nodes, which takes some seconds.

        Raises:
            Unavailable: the process cannot be reached.
            NetworkProcessFailure: they cannot be tested.
        """
        body = await self._request("POST", "/diagnosis", order)
        return _decoded(body, NetworkDiagnosis, "diagnosis")

    async def closed_ports(self, order: PortsOrder) -> Mapping[str, str]:
        """Return the ports that the firewall closes, with its name; errors as of `diagnose`."""
        body = await self._request("POST", "/closed-ports", order)
        return _decoded(body, PortsReport, "report on ports").closed

    async def counters(self) -> NodeCounters:
        """Return the traffic counters of the node's networks; errors as of `diagnose`."""
        return _decoded(await self._request("GET", "/counters"), NodeCounters, "counters")

    async def key(self) -> KeyStatus:
        """Return the node's public key for WireGuard; errors as of `diagnose`."""
        return _decoded(await self._request("GET", "/key"), KeyStatus, "key")

    async def put_key(self, key: NodeKey) -> KeyStatus:
        """Replace the node's key for WireGuard, and return as `key` does."""
        return _decoded(await self._request("PUT", "/key", key), KeyStatus, "key")

    async def _request(self, method: str, path: str, content: object = None) -> bytes:
        """Return the body of a response with status 200; any other status is a failure."""
        sent = b"" if content is None else msgspec.json.encode(content)
        try:
            status, body = await single_request(
                self._socket, method, path, sent, timeout_s=TIMEOUT_S
            )
        except TimeoutError as error:
            raise Unavailable(f"{self._socket}: no response within {TIMEOUT_S:.0f} s") from error
        except OSError as error:
            reason = f"cannot reach the network process: {error.strerror or error}"
            raise Unavailable(f"{self._socket}: {reason}") from error
        if status != HTTPStatus.OK:
            text = response_message(status, body)[:_SHOWN_CHARACTERS]
            raise NetworkProcessFailure(
                f"the network process returned HTTP status {status}: {text}"
            )
        return body


def _decoded[T](body: bytes, kind: type[T], what: str) -> T:
    with NetworkProcessFailure.wraps(f"invalid {what} of the network process", msgspec.DecodeError):
        return msgspec.json.decode(body, type=kind)
