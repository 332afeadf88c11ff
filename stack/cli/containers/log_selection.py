"""Selects the lines of a log from Docker's routes, which lack --index, --until and --grep."""

import functools
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from datetime import datetime

from stack.engine.client import EngineClient
from stack.engine.log_lines import LogLine
from stack.engine_api.log_search import Needle, TextFilter
from stack.errors import NotFound

Batches = Iterable[list[LogLine]]


def of_replica(client: EngineClient, log: Batches, index: int) -> Iterator[list[LogLine]]:
    """Keep the lines of the present and former tasks of one replica."""

    @functools.cache
    def is_of_replica(task_id: str) -> bool:
        try:
            return client.task(task_id).get("Slot") == index
        except NotFound:  # it has just left the history
            return False

    return _kept(log, lambda line: is_of_replica(line.task_id))


def of_services(log: Batches, service_ids: Collection[str]) -> Iterator[list[LogLine]]:
    """Keep the lines of some services."""
    return _kept(log, lambda line: line.service_id in service_ids)


def before(log: Batches, until_s: float) -> Iterator[list[LogLine]]:
    """Keep the lines up to a Unix time; they must have been read with timestamps."""
    return _kept(log, lambda line: datetime.fromisoformat(line.timestamp).timestamp() <= until_s)


def after(log: Batches, times: Mapping[str, str]) -> Iterator[list[LogLine]]:
    """Keep the lines that are newer than the timestamp that is given for their task, if any."""
    return _kept(
        log, lambda line: line.task_id not in times or line.timestamp > times[line.task_id]
    )


def containing(log: Batches, text: str) -> Iterator[list[LogLine]]:
    """Keep the lines that contain a text, with all their parts."""
    parts: TextFilter[LogLine] = TextFilter(Needle(text))
    for batch in log:
        found = []
        for line in batch:
            found += parts.feed((line.task_id, line.is_error), line.text, line)
        if found:
            yield found


def _kept(log: Batches, is_wanted: Callable[[LogLine], bool]) -> Iterator[list[LogLine]]:
    for batch in log:
        if lines := list(filter(is_wanted, batch)):
            yield lines
