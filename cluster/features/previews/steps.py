"""Defines what the leader can ask a node about a preview."""

from collections.abc import Mapping
from typing import Final

from cluster.model.messages.node_step import NodeStep
from cluster.model.spec_struct import ObjectStruct


class FindRemains(NodeStep, frozen=True, kw_only=True, gc=False, tag="find remains"):
    """Respond with the `Remains` of a preview."""

    stack: str


class Remains(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Whether an engine has containers of a preview's tasks, and the volumes with its label."""

    has_containers: bool = False
    volumes: tuple[str, ...] = ()


KINDS: Final[Mapping[str, type[NodeStep]]] = {"find remains": FindRemains}
