"""Defines what the leader can order a node to do with its logs."""

from collections.abc import Mapping
from typing import ClassVar, Final

from cluster.model.log_retention import LogRetention
from cluster.model.messages.logs import ALL_LINES
from cluster.model.messages.node_step import NodeStep
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp
from stack.engine_api.log_search import Needle, SearchPart


class Wanted(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The containers that a user asks for; `name` may be that of a stack, a service or a task."""

    stack: str = ""
    service: str = ""
    name: str = ""
    slot: int = 0
    has_all: bool = False  # also the steps that have succeeded
    is_only_first_failure: bool = False


class Scope(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The containers that a user may get.

    Attributes:
        services: the IDs of the present services, and of one-off tasks.
        began: by the name of a present stack, the time since which it is known to exist.
        has_earlier: whether stacks and services that were removed count too.
    """

    services: frozenset[str] = frozenset()
    began: Mapping[str, Timestamp] = {}
    has_earlier: bool = False


class LineQuery(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The lines that a user asks for; both times are included, and `tail` counts those that fit."""

    since: Timestamp = Timestamp(0)
    until: Timestamp | None = None
    text: str = ""
    ignores_case: bool = False
    tail: int = ALL_LINES

    @property
    def needle(self) -> Needle:
        """What the lines must contain."""
        return Needle(self.text, self.ignores_case)


class SearchLogs(NodeStep, frozen=True, kw_only=True, gc=False, tag="search logs"):
    """Send lines of live and kept logs, as one `NodePart` in JSON at a time."""

    is_bulk: ClassVar[bool] = True

    wanted: Wanted = Wanted()
    scope: Scope = Scope()
    query: LineQuery = LineQuery()
    token_id: str = ""  # of the caller; "" for an administrator


class PruneLogs(NodeStep, frozen=True, kw_only=True, gc=False, tag="prune logs"):
    """Apply new settings at once, and respond when the logs beyond them are gone."""

    retention: LogRetention = LogRetention()


class NodePart(SearchPart, frozen=True, kw_only=True):
    """A part as a node sends it. With `has_other_driver`, only the engine can read the log.

    With `is_damaged`, the search has skipped a damaged part of the log.
    """

    has_other_driver: bool = False
    is_damaged: bool = False


KINDS: Final[Mapping[str, type[NodeStep]]] = {"search logs": SearchLogs, "prune logs": PruneLogs}
