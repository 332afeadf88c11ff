"""Moves volumes off a node for --move-volumes of ``stack node drain`` and `stack.hosts.reboot`.

Without that option only anonymous volumes leave a node, and the leader moves them.
"""

from collections.abc import Callable

from stack.deploy.draining.node_data import data_on
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, stack_in
from stack.errors import StackError
from stack.hosts.reboot_rules import Snapshot

Move = Callable[[str, str], None]
"""Moves a volume, by its name, to the node with an ID; with "" the leader chooses the node."""


def take_snapshot(client: EngineClient) -> Snapshot:
    """Read the cluster."""
    nodes = client.nodes()
    return Snapshot(nodes, client.services(status=True), client.tasks(), data_on(client, nodes))


class Departures:
    """The moves from one node. The volumes of a stack follow the first, so they stay together."""

    def __init__(self, client: EngineClient, source_id: str, move: Move) -> None:
        """Let `move` carry the moves out."""
        self._client = client
        self._source_id = source_id
        self._move = move
        self._targets: dict[str, str] = {}  # IDs of nodes, by the names of stacks

    def move(self, name: str) -> None:
        """Move a volume, unless it has followed an earlier one.

        Raises:
            StackError: the move has failed.
        """
        volumes = self._listed(name)
        volume = next((one for one in volumes if one["NodeID"] == self._source_id), None)
        if volume is None:
            return
        stack = self._stack_of(volume)
        if stack in self._targets:
            try:
                self._move(name, self._targets[stack])
            except StackError:  # that node lacks room, or the volume's service may not run there
                self._move(name, "")
            return
        self._move(name, "")
        moved = self._listed(name)
        if stack and moved:
            self._targets[stack] = moved[0]["NodeID"]

    def _listed(self, name: str) -> list[Json]:
        volumes = data_on(self._client, self._client.nodes()).volumes
        return [volume for volume in volumes if volume["Name"] == name]

    def _stack_of(self, volume: Json) -> str:
        for service in self._client.services():
            if service["Spec"]["Name"] in volume["Services"]:
                return stack_in(service["Spec"])
        return ""
