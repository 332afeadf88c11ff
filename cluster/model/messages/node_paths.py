"""The messages with which the leader asks nodes whether they have some paths."""

from collections.abc import Mapping
from typing import Final, Literal

from cluster.model.spec_struct import ObjectStruct

FEATURE: Final = "paths"
"""Nodes report this feature if they answer the order; those that forbid host-binds do not."""

MOST_PATHS: Final = 500
MOST_CHARACTERS: Final = 65_536
"""The length of all paths of one query together."""

PathState = Literal["present", "missing", "unknown"]


class PathsOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Absolute paths for a node to look up.

    `identities` says what some of these paths are on a client (`stack.engine_api.path_identity`),
    so that the node can tell whether it has the same files.
    """

    id: str = ""
    paths: tuple[str, ...] = ()
    identities: Mapping[str, str] = {}


class PathsReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A state for each path of the order, and the paths that are the same as the client's."""

    states: tuple[PathState, ...] = ()
    same: tuple[str, ...] = ()
