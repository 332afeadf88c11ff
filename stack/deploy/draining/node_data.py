"""Finds the data that keeps services on nodes, for a drain and for a reboot."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node


class NodeData(NamedTuple):
    """The volumes and the mounted paths in which services keep data, as the API lists them.

    The services in `waiting_parts`, of all nodes, stay with their site's data during a reboot.
    """

    volumes: list[Json]
    paths: list[Json]
    waiting_parts: Collection[str] = ()


def data_on(client: EngineClient, nodes: Iterable[Node]) -> NodeData:
    """Return the data of services on some nodes."""
    ids = {one["ID"] for one in nodes}
    listed = client.volumes()

    def in_use(kind: str) -> list[Json]:
        return [one for one in listed.get(kind, ()) if one["NodeID"] in ids and one["Services"]]

    volumes = [volume for volume in in_use("Volumes") if volume["Use"] == "data"]
    return NodeData(volumes, in_use("Paths"), listed.get("WaitingParts", ()))
