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
    so that the node can tell whether it has the same files. `maybe_filled` are those of the paths
    for which the node also says whether they have files.
    """

    id: str = ""
    paths: tuple[str, ...] = ()
    identities: Mapping[str, str] = {}
    maybe_filled: tuple[str, ...] = ()


class PathsReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A state for each path of the order, and the paths that are the same as the client's.

    `filled` has those of `maybe_filled` that have files, each with a value that is equal for nodes
    that share a kernel and see the very same directory.
    """

    states: tuple[PathState, ...] = ()
    same: tuple[str, ...] = ()
    filled: Mapping[str, str] = {}
