"""Streams the logs of services and tasks, as `routes.services` and `routes.tasks` request them.

Lines are sent in the frames of `stack.engine_api.log_frames`; those of a task with a terminal are
sent without frames. With the parameter ``names``, the details of a line also name its task and
node, so that the client need not look them up.
"""

from collections.abc import Mapping, Sequence
from typing import Final
from urllib.parse import quote

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import rfc3339_fixed
from cluster.api.error_response import PART_BYTES
from cluster.api.query import lenient_flag, read_timestamp
from cluster.api.request import ApiRequest
from cluster.api.tokens.token_memory import OF_ONE_LOG
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument, PermissionDenied
from cluster.model.messages.logs import ALL_LINES, LogLine, LogOptions, LogSelection
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.log_frames import encode_frame
from stack.engine_api.well_known import (
    LOG_NAME_DETAIL,
    NODE_ID_LABEL,
    SERVICE_ID_LABEL,
    TASK_ID_LABEL,
)

_LATEST_TIMESTAMP_NS: Final = 2**63 - 1  # what a signed integer of 64 bits holds

_FRAMES: Final = "application/vnd.docker.multiplexed-stream"
_RAW: Final = "application/vnd.docker.raw-stream"
_FRAMES_SINCE: Final = ApiVersion(1, 42)
_MAX_DIGITS: Final = 18


async def stream_logs(
    api: RequestContext, request: ApiRequest, selection: LogSelection, template: TaskSpec
) -> web.StreamResponse:
    """Respond with the lines of the selected tasks, whose containers have this template.

    Raises:
        InvalidArgument: no stream is selected, or a parameter is invalid.
    """
    options = _options(request.query)
    has_terminal = template.container.tty
    has_timestamps = lenient_flag(request.query, "timestamps")
    has_names = lenient_flag(request.query, "names")
    store = api.node.replica()  # a token's own view is too costly to make for each line
    sees_values = api.caller.sees_values
    is_framed = request.version >= _FRAMES_SINCE and not has_terminal
    response = web.StreamResponse(headers={"Content-Type": _FRAMES if is_framed else _RAW})
    unfinished = ""  # the task whose line goes on: terminals' long lines come in parts

    def text_of(arrived: Sequence[tuple[Task, Sequence[LogLine]]]) -> bytes:
        nonlocal unfinished
        parts = []
        for task, lines in arrived:
            # The lines of a container share their details, so these are encoded only on a change.
            added = None
            details = b""
            for line in lines:
                content = line.data
                if task.id != unfinished:
                    if line.details != added and options.has_details:
                        added = line.details
                        name = _name_of(store.view(), task) if has_names else ""
                        details = _details(task, name, added if sees_values else "")
                    content = details + content
                    if has_timestamps:
                        content = f"{rfc3339_fixed(line.timestamp)} ".encode() + content
                parts.append(content if has_terminal else encode_frame(line.stream, content))
                if has_terminal:
                    unfinished = "" if content.endswith(b"\n") else task.id
        return b"".join(parts)

    if request.memory is not None:
        await request.memory.take(OF_ONE_LOG)
    with api.node.logs().open(selection, options) as feed:
        await request.start(response)
        async for arrived in feed:
            text = text_of(arrived)
            del arrived  # frees the lines while a slow client reads
            for start in range(0, len(text), PART_BYTES):
                await response.write(text[start : start + PART_BYTES])
        await response.write_eof()
    return response


def check_output_is_shown(api: RequestContext, task: Task) -> None:
    """Raise `PermissionDenied` if a task is an attached run, and the caller may see no values."""
    if task.one_off and not task.one_off.is_detached and not api.caller.sees_values:
        raise PermissionDenied(
            f"{task.name} is somebody's `stack run`, whose output is not shown with read-only"
            " access or in the dashboard"
        )


def _options(query: Mapping[str, str]) -> LogOptions:
    has_stdout = lenient_flag(query, "stdout")
    has_stderr = lenient_flag(query, "stderr")
    if not (has_stdout or has_stderr):
        raise InvalidArgument("Bad parameters: you must choose at least one stream")
    return LogOptions(
        has_stdout=has_stdout,
        has_stderr=has_stderr,
        is_followed=lenient_flag(query, "follow"),
        since=_since(query.get("since", "")),
        tail=_tail(query.get("tail", "")),
        has_details=lenient_flag(query, "details"),
    )


def _since(text: str) -> Timestamp:
    since = read_timestamp("since", text) or Timestamp(0)
    if since > _LATEST_TIMESTAMP_NS:
        raise InvalidArgument(f"invalid since {text!r}: expected seconds since 1970")
    return since


def _tail(text: str) -> int:
    if text in {"", "all"}:
        return ALL_LINES
    if text.isascii() and text.isdigit() and len(text) <= _MAX_DIGITS:
        return int(text)
    raise InvalidArgument('tail value must be a positive integer or "all"')


def _name_of(state: ClusterState, task: Task) -> str:
    """Return the names of a task and its node, as a search of logs has them: "web.1@h2"."""
    node = state.node(task.node_id)
    return f"{task.name}@{task.node_id if node is None else node.shown_name}"


def _details(task: Task, name: str, details: str) -> bytes:
    """Return the IDs that the Docker client needs, and the details that the log driver added."""
    words: dict[str, str] = {
        NODE_ID_LABEL: task.node_id,
        SERVICE_ID_LABEL: task.service_id,
        TASK_ID_LABEL: task.id,
    }
    if name:
        words[LOG_NAME_DETAIL] = name
    pairs = [f"{key}={quote(value, safe='')}" for key, value in words.items()]
    return (",".join(sorted([*pairs, *filter(None, details.split(","))])) + " ").encode()
