"""Reaches the certificate of the node on one host, for `stack.hosts.renewal`.

The requests go through ``stack system certificate`` on that host, so they need no leader.
"""

import contextlib
import json
from typing import Any, Final, NamedTuple

from stack.engine.endpoint import STACKD_SOCKET
from stack.engine.payloads import Json, Node
from stack.hosts.host import Host, HostError
from stack.hosts.installed import installed_on

_STEP: Final = 'printf %s "$4" | env "$1" -H "unix://$2" system certificate "$3"'
_UNLOCK: Final = 'STACK_UNLOCK_KEY=$3 env "$1" -H "unix://$2" cluster unlock'


class Standing(NamedTuple):
    """What a node says of itself. Only a manager has a `version` of the state, and `nodes`."""

    node_id: str
    time_s: int
    is_locked: bool = False
    is_connected: bool = False
    problem: str = ""
    application: Json | None = None  # for a new certificate, if the node's own has expired
    has_leader: bool = False
    version: tuple[int, ...] = ()  # a newer copy of the state has a greater one
    nodes: tuple[Node, ...] = ()


class NodeCertificate:
    """The certificate of one node; all methods raise `HostError`."""

    def __init__(self, host: Host, node_id: str) -> None:
        """Find the program and the socket on a host that is connected."""
        self._host = host
        self._node_id = node_id
        self._program = "stack"
        self._socket = STACKD_SOCKET
        with contextlib.suppress(HostError):  # a host that was set up by hand has no record
            installed = installed_on(host, node_id)
            self._program = f"{installed.programs}/stack"
            self._socket = installed.socket

    def standing(self) -> Standing:
        """Ask the node, and check that it is the expected one."""
        try:
            standing = _standing_of(self.step("inspect", {}))
        except LookupError, TypeError, ValueError, OverflowError:
            raise HostError("its stackd gives no valid answer") from None
        if standing.node_id != self._node_id:
            raise HostError(
                f"this host is not node {self._node_id}: if that node is gone, remove it with"
                " 'stack node rm'"
            )
        return standing

    def step(self, name: str, body: Json | None) -> Any:
        """Send a request to ``/stackyard/certificate/NAME``, and return the response."""
        printed = self._host.run(_STEP, self._program, self._socket, name, json.dumps(body))
        try:
            return json.loads(printed)
        except ValueError, RecursionError:
            raise HostError("its stackd gives no valid answer") from None

    def unlock(self, key: str) -> None:
        """Unlock the manager."""
        self._host.run(_UNLOCK, self._program, self._socket, key)


def _standing_of(shown: Json) -> Standing:
    node_id = shown["NodeID"]
    application = shown.get("Application")
    return Standing(
        node_id=node_id,
        time_s=int(shown["Time"]),
        is_locked=shown["IsLocked"],
        is_connected=shown["IsConnected"],
        problem=shown["Problem"],
        application={**application, "Node": node_id} if application else None,
        has_leader=shown.get("HasLeader", False),
        version=(int(shown["Generation"]), int(shown["Revision"])) if "Nodes" in shown else (),
        nodes=tuple(shown.get("Nodes", ())),
    )
