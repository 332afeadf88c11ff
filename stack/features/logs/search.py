"""Has the nodes search their logs for ``stack logs``, with those of removed containers."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from stack.console.output.tables import short_id
from stack.console.terminal import one_line
from stack.engine.client import EngineClient
from stack.engine.log_lines import LogLine
from stack.engine_api.log_frames import STDERR
from stack.engine_api.log_search import End, SearchPart, Source
from stack.errors import StackError

_SECONDS_END: Final = len("2026-12-21T18:05:59")
_decoder = msgspec.json.Decoder(SearchPart)


class LogSearch:
    """The searches of one command.

    Attributes:
        names: the names of task and node, such as "web.1@h2", by the `task_id` of the lines.
        newest: the time of the newest line so far, by the ID of the task.
        errors: why logs are missing, by node.
        searched: the number of containers so far, whether lines have matched or not.
    """

    def __init__(
        self, client: EngineClient, query: Mapping[str, object], *, has_ends: bool
    ) -> None:
        """Search with these parameters; with `has_ends` a line says how each container ended."""
        self._client = client
        self._query = query
        self._has_ends = has_ends
        self._unfinished: set[str] = set()  # containers whose standard error ends within a line
        self.names: dict[str, str] = {}
        self.newest: dict[str, str] = {}
        self.errors: dict[str, str] = {}
        self.searched = 0

    def read(self, wanted: Mapping[str, str]) -> Iterator[list[LogLine]]:
        """Iterate over the lines of a stack, a service or a task, as they arrive."""
        for part in _parts(self._client.stream("/stackyard/logs", {**wanted, **self._query})):
            self.searched += part.searched
            if part.error:
                self.errors[part.node] = part.error
            if part.source is not None:
                yield self._lines(part, part.source)

    def _lines(self, part: SearchPart, source: Source) -> list[LogLine]:
        key = f"{source.task_id}.{source.step}" if source.step else source.task_id
        self.names[key] = f"{source.name}@{part.node}"
        times = [self.newest.get(source.task_id, ""), *(line.time for line in part.lines)]
        self.newest[source.task_id] = max(times)
        ids = part.node_id, source.service_id, key
        lines = [
            LogLine(*ids, line.time, line.data or line.text.encode(), line.stream == STDERR)
            for line in part.lines
        ]
        if last := next((line for line in reversed(lines) if line.is_error), None):
            self._unfinished.discard(key)
            if not last.text.endswith(b"\n"):
                self._unfinished.add(key)
        if part.end is not None and self._has_ends:
            if key in self._unfinished:
                lines.append(LogLine(*ids, part.end.time, b"\n", is_error=True))
            remark = f"{one_line(_remark(source, part.end))}\n"
            lines.append(
                LogLine(*ids, part.end.time, remark.encode(), is_error=True, is_remark=True)
            )
        return lines


def _parts(chunks: Iterable[bytes]) -> Iterator[SearchPart]:
    rest = b""
    for chunk in chunks:
        whole, _, rest = (rest + chunk).rpartition(b"\n")
        try:
            yield from _decoder.decode_lines(whole)
        except msgspec.DecodeError as error:
            raise StackError(f"the server sent an invalid log: {error}") from None


def _remark(source: Source, end: End) -> str:
    """Return the line that says how a container ended."""
    subject = f"task {short_id(source.task_id)}"
    if source.step:
        subject = f"pre_start step {source.step} of {subject}"
    how = "ended" if end.exit_code is None else f"exited with code {end.exit_code}"
    reason = f": {end.reason}" if end.reason else ""
    return f"-- {subject} {how} at {end.time[:_SECONDS_END]}Z{reason}"
