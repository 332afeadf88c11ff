"""Limits the size of what nodes report: their descriptions, and the texts in statuses.

Every manager keeps these reports in memory, in its log and in its snapshots. Longer texts are cut,
and a description that is too large is refused, as half of it would be useless.
"""

from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.model.networks.attachment import PlainEndpoint
from cluster.model.tasks.task import Task, TaskStatus, UnsafeDatabase
from cluster.rpc.messages import SessionRequest
from stack.engine_api.wording import BINARY, format_size

LARGEST_DESCRIPTION_BYTES: Final = 256 * 1024

_LONGEST_TEXT: Final = 10_000  # characters
_LONGEST_NAME: Final = 255
_MOST_ALIASES: Final = 100
_LONGEST_WARNING: Final = 1500
_MOST_WARNINGS: Final = 20


def check_description(request: SessionRequest) -> None:
    """Refuse a node whose description is too large.

    Raises:
        InvalidArgument: it is.
    """
    size = len(msgspec.msgpack.encode(request))
    if size > LARGEST_DESCRIPTION_BYTES:
        most = LARGEST_DESCRIPTION_BYTES >> 10
        raise InvalidArgument(
            f"the node's description has {format_size(size, BINARY)}, the limit is {most} KiB:"
            " give its engine fewer or shorter labels and resources"
        )


def truncated_status(status: TaskStatus, task: Task) -> TaskStatus:
    """Return a reported status of `task` with limited texts."""
    container = status.container
    if container is not None:
        container = replace(
            container,
            container_id=container.container_id[:_LONGEST_NAME],
            hostname=container.hostname[:_LONGEST_NAME],
        )
    incomplete = list(status.incomplete_data.items())[:_MOST_WARNINGS]
    published = task.endpoint_spec.ports if task.endpoint_spec is not None else ()
    return replace(
        status,
        message=status.message[:_LONGEST_TEXT],
        error=status.error[:_LONGEST_TEXT],
        detail=status.detail[:_LONGEST_TEXT],
        remedy=status.remedy[:_LONGEST_WARNING],
        warnings=tuple(one[:_LONGEST_WARNING] for one in status.warnings[:_MOST_WARNINGS]),
        incomplete_data={
            name[:_LONGEST_WARNING]: text[:_LONGEST_WARNING] for name, text in incomplete
        },
        unsafe_databases=tuple(map(_truncated_database, status.unsafe_databases[:_MOST_WARNINGS])),
        container=container,
        ports=tuple(replace(port, name="") for port in status.ports[: len(published)]),
    )


def _truncated_database(database: UnsafeDatabase) -> UnsafeDatabase:
    return UnsafeDatabase(
        volume=database.volume[:_LONGEST_NAME],
        problem=database.problem[:_LONGEST_WARNING],
        remedy=database.remedy[:_LONGEST_WARNING],
    )


def truncated_endpoint(endpoint: PlainEndpoint) -> PlainEndpoint:
    """Return the endpoint of a plain container with limited texts."""
    return replace(
        endpoint,
        container_id=endpoint.container_id[:_LONGEST_NAME],
        name=endpoint.name[:_LONGEST_NAME],
        aliases=tuple(alias[:_LONGEST_NAME] for alias in endpoint.aliases[:_MOST_ALIASES]),
    )
