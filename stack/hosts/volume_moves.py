"""Moves volumes off a node that is drained, for ``stack node drain`` and `stack.hosts.reboot`.

`stack.hosts.reboot_rules` says which volumes leave.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import Final

from stack.deploy.draining.node_data import data_on, unwritten_anonymous_on
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.anonymous_volumes import SERVICE_LABEL
from stack.engine_api.well_known import DRAIN_MOVES_LABEL, NAMESPACE_LABEL
from stack.errors import NotConverged, StackError
from stack.hosts.nodes import change_spec
from stack.hosts.reboot_rules import Snapshot, still_writing

_STOPS_S: Final = 180
"""A drain waits so long for tasks to end. Their replacements may have to pull an image first."""

_MOVES_S: Final = 600
"""If the command is interrupted, tasks go on without their last writes after this time."""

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
                return str((service["Spec"].get("Labels") or {}).get(NAMESPACE_LABEL, ""))
        return ""


class LastWrites:
    """The anonymous volumes of a node that are unwritten when its drain begins.

    A task may still write to one until it has ended, as Redis does when it is stopped. The drain
    sets `labels`, with which the next task waits for such data, and `awaited` removes them.
    """

    def __init__(self, client: EngineClient, node_id: str) -> None:
        """Read the node's volumes."""
        self._client = client
        self._node_id = node_id
        volumes = unwritten_anonymous_on(client, node_id)
        self._names = {one["Name"] for one in volumes}
        self._services = {one["Labels"][SERVICE_LABEL] for one in volumes}

    def labels(self) -> dict[str, str]:
        """Return the labels that the node gets when it is drained."""
        if not self._names:
            return {}
        return {DRAIN_MOVES_LABEL: str(int(self._client.now_s()) + _MOVES_S)}

    @contextlib.contextmanager
    def awaited(self) -> Iterator[set[str]]:
        """Wait for the end of the tasks, and yield the volumes that have got data, to be moved.

        Afterwards, tasks go on without those that are still on the node. An interrupted command
        leaves the labels, so that a second run can still move the data.
        """
        with_data: set[str] = set()
        if self._names:
            with contextlib.suppress(NotConverged):  # the drain does not depend on these ends
                Poller().wait_until(self._have_ended, lambda: NotConverged(""), _STOPS_S)
            volumes = data_on(self._client, [self._client.node(self._node_id)]).volumes
            with_data = {one["Name"] for one in volumes if not one.get("IsRenewable")}
        yield self._names & with_data
        change_spec(self._client, self._node_id, {DRAIN_MOVES_LABEL: ""})

    def _have_ended(self) -> bool:
        return not still_writing(take_snapshot(self._client), self._node_id, self._services)
