"""Answers the health check of load balancers, which the reverse proxy passes on to its node.

The check fails on a node that visitors should avoid, and only for what other nodes or the leader
have said. So it passes everywhere while there is merely no leader.

The *entry node* is the one that the balancer has called. If it has no proxy of its own, it passes
the check on, and the answer must speak for it too. The check's ``Host`` cannot name it, as many
balancers send the same one to all nodes. So the proxy asks for ``/ADDRESS/PORT`` of its client, and
the mark that `cluster.network.ports.ingress_rules` has given that connection names the entry node.
"""

import asyncio
import contextlib
import ipaddress
import socket
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

import h11

from cluster.model.networks.network_view import NodeView, TaskEndpoint
from cluster.network.device_names import namespace_name
from cluster.network.kernel import namespaces
from cluster.network.kernel.conntrack import Conntrack
from cluster.network.paths.usable_view import Observations, paths_to_watch, reach_of
from cluster.network.ports.ingress_rules import INDEX_MASK
from cluster.runtime.http_peer import HttpPeer
from cluster.runtime.task_group import listen
from stack.engine_api.proxy import HTTP_PORT, HTTPS_PORT, NODE_CHECK_HOST, NODE_CHECK_PORT

_REQUEST_TIMEOUT_S: Final = 2.0
_MAX_REQUEST_BYTES: Final = 4096
_HEADERS: Final = (
    ("Content-Type", "text/plain"),
    ("Cache-Control", "no-store"),
    ("Connection", "close"),
)

_FEWEST_OTHERS: Final = 2
"""A node that reaches none of so many others is more likely cut off than the last one alive."""

_IS_DOWN: Final = "the other nodes count this one as down"
_LACKS_SERVICE: Final = "this node cannot reach a service"


def why_to_avoid(view: NodeView, seen: Observations, entry: int, *, is_told_down: bool) -> str:
    """Return why visitors should not enter at a node and use this node's proxy, or "".

    `entry` is the index of the entry node, or 0 if no other node has passed the check on.
    """
    standings = {node.standing for node in view.nodes if node.index in {view.own_index, entry}}
    if is_told_down or "down" in standings:
        return _IS_DOWN
    if "lacking" in standings and _has_better_proxy(view):
        return _LACKS_SERVICE
    # A node that is cut off from all others hears nothing of their opinion.
    paths = paths_to_watch(view)
    has_others = len({path.index_of_node for path in paths}) >= _FEWEST_OTHERS
    if has_others and paths <= seen.dead and reach_of(view, seen).lacks_service:
        return _LACKS_SERVICE
    return ""


def _has_better_proxy(view: NodeView) -> bool:
    """Whether a proxy serves on a node that lacks nothing, so that not all checks fail."""
    ingress = view.ingress
    if ingress is None:
        return False
    fit = {node.index for node in view.nodes if node.standing in {"", "whole"}}
    proxies = (task for task in ingress.network.tasks if task.service_id == ingress.proxy_id)
    return any(task.state == "serving" and task.node_index in fit for task in proxies)


class NodeCheck:
    """The server in the namespace of the ingress network; lives in the event loop."""

    def __init__(self, judge: Callable[[int], str]) -> None:
        """Start without a socket; `judge` is `why_to_avoid` for an entry node."""
        self._judge = judge
        self._proxies: dict[str, TaskEndpoint] = {}  # by address; other tasks get no answer
        self._namespace = ""
        self._server: asyncio.Server | None = None
        self._place: tuple[int, int] | None = None  # the identity of the server's namespace

    async def update(self, view: NodeView) -> None:
        """Listen for as long as this node has a task of the proxy."""
        ingress = view.ingress
        if ingress is None or not ingress.proxy_id:
            self.close()
            return
        proxies = (task for task in ingress.network.tasks if task.service_id == ingress.proxy_id)
        self._proxies = {task.address: task for task in proxies}
        name = namespace_name(ingress.network.id)
        self._namespace = name
        if namespaces.identity(name) == self._place:
            return
        self.close()
        with contextlib.suppress(OSError):  # the network is not complete; the next update retries
            with namespaces.inside(name):
                listener = socket.create_server((NODE_CHECK_HOST, NODE_CHECK_PORT))
            self._server = await listen(asyncio.start_server, self._answer, sock=listener)
            self._place = namespaces.identity(name)

    def close(self) -> None:
        """Stop listening."""
        if self._server is not None:
            self._server.close()
        self._server = None
        self._place = None

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            peer = writer.get_extra_info("peername")
            proxy = None if peer is None else self._proxies.get(peer[0])
            if proxy is None:
                return
            http = HttpPeer(h11.SERVER, reader, writer, _MAX_REQUEST_BYTES)
            async with asyncio.timeout(_REQUEST_TIMEOUT_S):
                request = await http.next_request()
            if request is None:
                return
            reason = self._judge(self._entry_of(request.target.decode().removeprefix("/"), proxy))
            status = HTTPStatus.SERVICE_UNAVAILABLE if reason else HTTPStatus.OK
            text = reason or "this node serves visitors"
            await http.respond(status, _HEADERS, f"{text}\n".encode())

    def _entry_of(self, client: str, proxy: TaskEndpoint) -> int:
        """Return the index of the other node through which ``ADDRESS/PORT`` calls a proxy, or 0.

        The kernel knows no such connection if a PROXY header has named another client.
        """
        address, _, port = client.partition("/")
        with contextlib.suppress(OSError, ValueError):
            is_ipv6 = isinstance(ipaddress.ip_address(address), ipaddress.IPv6Address)
            server = proxy.address6 if is_ipv6 else proxy.address
            with namespaces.inside(self._namespace):
                conntrack = Conntrack(socket.AF_INET6 if is_ipv6 else socket.AF_INET)
            with contextlib.closing(conntrack):
                for own_port in (HTTP_PORT, HTTPS_PORT):
                    if mark := conntrack.tcp_mark((server, own_port), (address, int(port))):
                        return mark & INDEX_MASK
        return 0
