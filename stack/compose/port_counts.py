"""Counts the ports of a project without expanding their ranges.

`stack.compose.short_syntax` counts a document before it expands it. `stack.compose.resolve` counts
the merged project, in which ``extends`` and includes may have repeated a range of published ports.
"""

import re
from collections.abc import Iterable
from typing import Final

from stack.compose.tree import Mapping
from stack.errors import ProjectTooLarge, UsageError

MAX_PORTS: Final = 80_000
"""Expanded, a port is five values, so that more would exceed the `Budget` of a project anyway."""

_RANGE: Final = re.compile(r"\b([0-9]{1,5})-([0-9]{1,5})\b")
_HIGHEST_PORT: Final = 65_535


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
