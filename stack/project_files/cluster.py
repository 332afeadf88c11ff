"""Defines what the decision about a project's paths asks the cluster while it is being made.

`stack.cli.projects.project_paths` asks the managers. Without a cluster, `NoCluster` answers.

A delivery brings the project's files into the volume that holds a writable path.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, Protocol

from stack.engine_api.file_comparison import Comparison
from stack.engine_api.project_files import Archive
from stack.project_files.facts import Node


class Question(NamedTuple):
    """Asks what delivering an archive for the project's `path` would change in a volume.

    With `only_names` it asks only which files would be removed, and the node reads no file.
    """

    volume: str
    path: str
    archive: Archive
    only_names: bool = False


class NodeAway:
    """The answer if the node of a volume does not respond."""


type Answer = Comparison | NodeAway | None
"""None means that no node has the volume, or that the deploy token may not ask."""


class Cluster(Protocol):
    """The questions; none of them changes anything."""

    def now_ns(self) -> int:
        """Return the time, in nanoseconds since 1970."""
        ...

    def own_node(self, path: str, /) -> Node | str:
        """Return the node on which ``stack`` runs, if it sees a path as this process does.

        Otherwise return why that node cannot use the path, or "" if ``stack`` runs on no node.
        """
        ...

    def why_not_on(self, node: Node, constraints: Sequence[str], /) -> str:
        """Return why a node takes no tasks with these constraints; "" if it does."""
        ...

    def compare(self, questions: Sequence[Question], /) -> list[Answer]:
        """Return the answers to some questions, in their order; all take one round trip."""
        ...

    def stored_blobs(self) -> Mapping[str, Collection[str]]:
        """Return the blobs of each of `Facts.manifests`, unless the managers have lost it."""
        ...

    def sent_files(self, path: str, /) -> Collection[str]:
        """Return the files that running services have in a read-only directory, relative to it."""
        ...


class NoCluster:
    """Answers as an empty cluster does to a machine that is none of its nodes."""

    def now_ns(self) -> int:
        """Return 0, as nothing is deployed."""
        return 0

    def own_node(self, _path: str, /) -> Node | str:
        """Return that ``stack`` runs on no node."""
        return ""

    def why_not_on(self, _node: Node, _constraints: Sequence[str], /) -> str:
        """Return that nothing speaks against a node."""
        return ""

    def compare(self, questions: Sequence[Question], /) -> list[Answer]:
        """Return None for each, as no node has a volume."""
        return [None for _ in questions]

    def stored_blobs(self) -> Mapping[str, Collection[str]]:
        """Return that the managers have none."""
        return {}

    def sent_files(self, _path: str, /) -> Collection[str]:
        """Return that no service has any."""
        return ()
