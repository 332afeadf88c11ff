"""Sees to it that this node has a key for WireGuard, and replaces it when a user asks for that.

`worker_role` puts the public key into the node's description. `stack-netd` stores the pair, as it
needs it at boot without `stackd`.

A user asks for a new key by naming the present public key in a label of the node, which "retires"
that key. The node then announces its next key in its description, and switches to it `NOTICE_S`
after the leader has stored the announcement.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from cluster.ca.wireguard_key import new_node_key
from cluster.engine.network_process import NetworkProcessClient
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.model.networks.encryption import GET_WIREGUARD, NO_WIREGUARD, NodeKey, WireGuardInfo
from cluster.model.nodes.node import Node
from cluster.runtime.log import log
from stack.engine_api.well_known import RETIRED_KEY_LABEL

TIMEOUT_S: Final = 2.0
"""How long a session waits for `stack-netd`. After a timeout, it is asked again later."""

NOTICE_S: Final = 2.0
"""How long a node waits before it uses its next key, so that the other nodes learn of it first."""


async def require_wireguard(process: NetworkProcessClient) -> None:
    """Refuse to begin a cluster that encrypts all networks on a node that cannot.

    Raises:
        FailedPrecondition: its network process says so.
    """
    try:
        status = await process.key()
    except ClusterError:
        return  # then the node has no networks at all, which the doctor reports
    if not status.info.implementation:
        raise FailedPrecondition(
            f"cannot encrypt: this node {NO_WIREGUARD}; {GET_WIREGUARD}; or pass --no-encrypt to"
            " `stack cluster init` or `stack node add`"
        )


@dataclass(eq=False, repr=False)
class EncryptionKey:
    """The key of one node."""

    _process: NetworkProcessClient
    _node_id: str
    _on_change: Callable[[], None]  # asks for another call of `describe`
    _known: WireGuardInfo | None = None
    _retired: str | None = None
    _next: NodeKey | None = None
    _due: NodeKey | None = None

    def follow(self, node: Node) -> None:
        """Note which key the node's label retires, and whether the leader has the next one."""
        retired = node.spec.labels.get(RETIRED_KEY_LABEL)
        if retired != self._retired:
            self._retired = retired
            self._on_change()
        if self._next is not None and node.wireguard.next_public_key == self._next.public_key:
            asyncio.get_running_loop().call_later(NOTICE_S, self._set_due, self._next)

    async def describe(self) -> WireGuardInfo | None:
        """Return what to report, None if `stack-netd` has not answered or does not encrypt.

        This also gives `stack-netd` a new key if it has none for this node or the next key is due.

        A retired key stays in use until the next one has been announced, so that no step of a
        rotation makes packets wait for a leader.
        """
        try:
            async with asyncio.timeout(TIMEOUT_S):
                status = await self._process.key()
                due = self._due if self._due is self._next else None
                if due or status.node_id != self._node_id:
                    status = await self._process.put_key(due or new_node_key(self._node_id))
                    log.info("made a key for WireGuard", public_key=status.info.public_key)
                if status.info.public_key != self._retired:
                    self._next = None
                elif self._next is None:
                    self._next = new_node_key(self._node_id)
                coming = self._next.public_key if self._next else ""
                self._known = replace(status.info, next_public_key=coming)
        except TimeoutError, Unavailable:
            if self._process.is_available():
                asyncio.get_running_loop().call_later(TIMEOUT_S, self._on_change)
        except ClusterError as error:  # such as a full disk
            log.warning("stack-netd takes no key for WireGuard", error=str(error))
        return self._known

    def _set_due(self, key: NodeKey) -> None:
        if key is self._next:
            self._due = key
            self._on_change()
