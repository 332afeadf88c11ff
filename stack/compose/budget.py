"""Limits the work of loading a project, however its files multiply their contents.

Aliases, variables, includes, ``extends`` and environment files each let a small text stand for a
large one. Every step of `stack.compose.resolve` that does so spends its result from a `Budget`. A
step has a limit of its own, so the work ends at most one step after the budget. Ranges of ports
are counted before they are expanded, and again when ``extends`` and includes have repeated them.
"""

import re
from collections.abc import Iterable
from collections.abc import Mapping as AbstractMapping
from typing import Final, NamedTuple

from stack.compose.tree import Mapping, Mark, Node, Scalar
from stack.errors import ProjectTooLarge, UsageError

MAX_VALUES: Final = 400_000
MAX_CHARACTERS: Final = 32 * 1024 * 1024
"""The limits of a project. A thousand services with a hundred variables each need a third."""

MAX_MERGED_VALUES: Final = 2_000_000
"""A merge goes through all earlier values again, but each costs far less than loading it."""

MAX_PORTS: Final = 80_000
"""Expanded, a port is five values, so that more would exceed `MAX_VALUES` anyway."""

_RANGE: Final = re.compile(r"\b([0-9]{1,5})-([0-9]{1,5})\b")
_HIGHEST_PORT: Final = 65_535

_VALUES_PER_DOCUMENT: Final = 20
"""What a document costs besides its values, so that very many empty ones are refused too."""

_VALUES_PER_MERGE: Final = 50
"""What a merge costs besides its values, so that long chains of small ``extends`` count too."""

_EXPANDED: Final = "with aliases, variables, includes, extends and environment files expanded"
_WAY_OUT: Final = "repeat less, or split it into several stacks"


class Size(NamedTuple):
    """The values of a tree, and the characters of its keys and strings, with aliases expanded."""

    values: int
    characters: int


class Budget:
    """Counts what has been loaded of one project; methods raise `ProjectTooLarge` at a limit."""

    def __init__(self) -> None:
        self._values = 0
        self._characters = 0
        self._merged_values = 0

    def spend(self, size: Size, mark: Mark) -> None:
        """Count something that was loaded at a place."""
        self._values += size.values
        self._characters += size.characters
        if self._values > MAX_VALUES:
            raise _too_large(mark, f"has more than {MAX_VALUES} values, {_EXPANDED}")
        if self._characters > MAX_CHARACTERS:
            raise _too_large(mark, f"has more than {MAX_CHARACTERS >> 20} MiB of text, {_EXPANDED}")

    def spend_on_document(self, size: Size, mark: Mark) -> None:
        """Count a document, or the part of one that a service extends."""
        self.spend(Size(size.values + _VALUES_PER_DOCUMENT, size.characters), mark)

    def spend_on_variables(self, variables: AbstractMapping[str, str], mark: Mark) -> None:
        """Count the variables of an environment file, each time that it is read."""
        characters = sum(len(name) + len(value) for name, value in variables.items())
        self.spend_on_document(Size(len(variables), characters), mark)

    def spend_on_merge(self, values: int, mark: Mark) -> None:
        """Count values that were loaded before, and that a merge has gone through again."""
        self._merged_values += values
        if self._merged_values > MAX_MERGED_VALUES:
            problem = f"merges more than {MAX_MERGED_VALUES} values in its documents and extends"
            raise _too_large(mark, problem)

    def spend_on_merged(self, merged: Node, mark: Mark) -> None:
        """Count the result of a merge, which must not be larger than a whole project either."""
        size = size_of(merged)
        Budget().spend(size, mark)
        self.spend_on_merge(size.values + _VALUES_PER_MERGE, mark)


def size_of(root: Node) -> Size:
    """Measure a tree."""
    characters = 0
    nodes = [root]
    for node in nodes:  # the list grows by the children of each node
        if isinstance(node, Scalar):
            if isinstance(node.value, str):
                characters += len(node.value)
        elif isinstance(node, Mapping):
            for name, entry in node.entries.items():
                characters += len(name)
                nodes.append(entry.value)
        else:
            nodes += node.items
    return Size(len(nodes), characters)


def check_port_count(root: Mapping) -> None:
    """Refuse a project, in short or long syntax, whose ranges stand for too many ports.

    Raises:
        ProjectTooLarge: it has more than `MAX_PORTS`.
    """
    count = 0
    for section in ("services", "jobs"):
        for name, service in root.entries_at(section).items():
            for port in service.value.items_at("ports"):
                count += _port_count(port.text or port.text_at("published"))
                if count > MAX_PORTS:
                    raise ProjectTooLarge(
                        f"{port.mark}: {section}.{name}.ports: the project has more than"
                        f" {MAX_PORTS} ports, with ranges expanded: publish smaller ranges"
                    )


def check_published(texts: Iterable[str]) -> None:
    """Refuse values of --publish that stand for more ports than a service can have.

    Raises:
        UsageError: they do.
    """
    count = sum(map(_port_count, texts))
    if count > _HIGHEST_PORT:
        problem = f"{count} ports, with ranges expanded, but the limit is {_HIGHEST_PORT}"
        raise UsageError(f"--publish: {problem}: publish smaller ranges")


def _port_count(text: str) -> int:
    """Return how many ports a text such as ``8000-8009:80`` stands for.

    An invalid range counts as one port, so that its parser can say what is wrong with it.
    """
    ranges = (range(int(first), int(last) + 1) for first, last in _RANGE.findall(text))
    return max((len(ports) for ports in ranges if ports and ports[-1] <= _HIGHEST_PORT), default=1)


def _too_large(mark: Mark, problem: str) -> ProjectTooLarge:
    return ProjectTooLarge(f"{mark}: the project {problem}: {_WAY_OUT}")
