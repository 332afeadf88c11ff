"""Converts the records of logs to the API's objects."""

from typing import Final

from cluster.api.convert.objects import rfc3339_fixed
from cluster.features.logs.record import LogRecord
from cluster.features.logs.steps import LineQuery
from cluster.model.units import Timestamp
from stack.engine_api.log_search import End, Source

LATEST: Final = Timestamp(2**63 - 1)
"""The latest time that a message between nodes holds."""


def source_of(record: LogRecord) -> Source:
    """Return the container of a log."""
    return Source(
        task_id=record.task_id,
        name=record.name,
        service=record.service,
        service_id=record.service_id,
        stack=record.stack,
        step=record.step,
        is_removed=bool(record.kept_at),
        is_detached=record.is_detached,
    )


def end_of(record: LogRecord, query: LineQuery) -> End | None:
    """Return the end of a container; None if it runs, or has ended at a time that is not wanted."""
    until = LATEST if query.until is None else query.until
    if not record.ended_at or not query.since <= record.ended_at <= until:
        return None
    time = rfc3339_fixed(record.ended_at)
    return End(time=time, exit_code=record.exit_code, reason=record.reason)
