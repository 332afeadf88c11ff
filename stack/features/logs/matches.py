"""Selects lines for ``stack logs`` with several --grep, --ignore-case or lines of context.

The nodes search for one exact text only. For anything else they send all lines of the wanted time,
and these are filtered here as they arrive, so it also works with --follow.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from stack.engine.log_lines import LogLine
from stack.engine_api.log_search import HELD_PARTS, Needle

_WholeLine = list[LogLine]
"""A long line arrives in several parts."""


class Matching(NamedTuple):
    """The texts of which a line must contain one, and how many lines around it are shown."""

    texts: tuple[str, ...]
    ignores_case: bool = False
    before: int = 0
    after: int = 0

    @property
    def is_plain(self) -> bool:
        """Whether the nodes can search for it."""
        return len(self.texts) <= 1 and not (self.ignores_case or self.before or self.after)

    def fits(self, line: _WholeLine) -> bool:
        """Whether a line contains one of the texts."""
        content = b"".join(part.text for part in line).decode(errors="replace")
        return any(Needle(text, self.ignores_case).is_in(content) for text in self.texts)


def with_context(log: Iterable[list[LogLine]], matching: Matching) -> Iterator[list[LogLine]]:
    """Keep the matching lines, and those around them in the log of the same container."""
    earlier = defaultdict[str, deque[_WholeLine]](lambda: deque(maxlen=matching.before))
    still_shown = defaultdict[str, int](int)
    for batch in _whole_lines(log):
        found: list[LogLine] = []
        for line in batch:
            task_id = line[0].task_id
            if matching.fits(line):
                found += chain(*earlier.pop(task_id, ()), line)
                still_shown[task_id] = matching.after
            elif still_shown[task_id]:
                found += line
                still_shown[task_id] -= 1
            else:
                earlier[task_id].append(line)
        if found:
            yield found


def last_of_each_task(log: Iterable[list[LogLine]], count: int) -> Iterator[list[LogLine]]:
    """Keep the last lines of each container."""
    last = defaultdict[str, deque[LogLine]](lambda: deque(maxlen=count))
    for line in chain.from_iterable(log):
        last[line.task_id].append(line)
    yield from (list(lines) for lines in last.values() if lines)


def _whole_lines(log: Iterable[list[LogLine]]) -> Iterator[list[_WholeLine]]:
    """Join the parts of lines. An endless line counts as several."""
    begun: dict[tuple[str, bool], _WholeLine] = {}
    for batch in log:
        ended = []
        for part in batch:
            stream = (part.task_id, part.is_error)
            begun.setdefault(stream, []).append(part)
            if part.text.endswith(b"\n") or len(begun[stream]) >= HELD_PARTS:
                ended.append(begun.pop(stream))
        yield ended
    yield list(begun.values())
