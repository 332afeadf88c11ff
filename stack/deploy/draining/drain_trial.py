"""Asks the managers what a drain does, and waits for the volumes that the leader then moves."""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from stack.deploy.draining.node_data import data_on
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, node_name
from stack.errors import NotConverged, NotFound, StackError

_STRANDING: Final = ("stops", "reduced")


class DrainTrial(NamedTuple):
    """What a drain does; `moving` are the volumes that the leader has yet to move off the node."""

    moving: Sequence[str] = ()
    failures: Mapping[str, str] = {}  # why other volumes that should leave cannot
    effects: Sequence[Json] = ()
    is_drained: bool = False

    @property
    def stranded(self) -> list[str]:
        """The names of the services that stay down or short of tasks."""
        return [effect["Name"] for effect in self.effects if effect["Outcome"] in _STRANDING]

    @property
    def warnings(self) -> list[str]:
        """A sentence for each service that stays down or short of tasks, or loses its proxy."""
        return [
            _sentence(effect)
            for effect in self.effects
            if effect["Kind"] == "front" or effect["Outcome"] in _STRANDING
        ]


def try_drain(client: EngineClient, node: Node) -> DrainTrial:
    """Return the managers' trial of a drain; an empty one from managers of 0.7.0.

    Raises:
        StackError: the managers move no data at a drain, and would give some up.
    """
    try:
        answer = client.request("GET", f"/stackyard/nodes/{node['ID']}/drain")
    except NotFound:
        for volume in data_on(client, [node]).volumes:
            if volume.get("IsDispensable") and not volume.get("StaysWithStack"):
                raise StackError(
                    f"a drain of {node_name(node)} would give up volume {volume['Name']}, as the"
                    " managers are older than this command: run 'stack cluster upgrade' first"
                ) from None
        return DrainTrial()
    return DrainTrial(answer["Moving"], answer["Failures"], answer["Effects"], answer["IsDrained"])


def wait_for_moves(client: EngineClient, node: Node, report: Callable[[str], None]) -> DrainTrial:
    """Poll until the moves off a drained node have ended or failed, and return the last trial.

    The time of a move depends on its data, so only the leader limits it.
    """
    trial = DrainTrial()
    reported: set[str] = set()

    def have_ended() -> bool:
        nonlocal trial
        trial = try_drain(client, node)
        moving = trial.moving if trial.is_drained else ()
        for name in sorted(set(moving) - reported):
            report(f"moving volume {name} to another node")
        reported.update(moving)
        return not moving

    Poller().wait_until(have_ended, lambda: NotConverged(""), math.inf)
    return trial


def _sentence(effect: Json) -> str:
    text = str(effect["Text"])
    if effect["Kind"] == "service":
        text = f"{effect['Name']}: {text}"
    return f"{text.removesuffix('.')}: {effect['Command']}" if effect["Command"] else text
