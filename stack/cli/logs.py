"""``stack logs`` and ``stack service logs``: print the logs of tasks on all nodes."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import suppress
from itertools import chain, groupby
from operator import attrgetter
from typing import Final, NamedTuple

import click
import msgspec

from stack.cli.log_selection import before, of_replica
from stack.console.command_context import pass_client
from stack.console.compose_options import index_option, no_color_option
from stack.console.option_groups import option_group, text_option
from stack.console.output.tables import short_id
from stack.console.points_in_time import unix_time_of
from stack.console.project_choice import root_option, stack_here
from stack.console.service_names import find_service
from stack.console.stack_or_services import named_services
from stack.console.terminal import one_line
from stack.engine.client import EngineClient
from stack.engine.log_lines import LogLine, in_order_of_time
from stack.engine.payloads import Json, Service, node_name
from stack.errors import NotDeployed, NotFound, StackError, UsageError
from stack.translate.object_names import stack_label

_LAST_LINES_S: Final = 1
"""How long --follow waits after the time of --until for lines that are still on their way."""


class _Format(msgspec.Struct, frozen=True):
    """The options of both commands."""

    follow: bool
    since: str
    until: str
    index: int
    tail: str
    timestamps: bool
    raw: bool


_options = option_group(
    "shown",
    _Format,
    click.option("-f", "--follow", is_flag=True, help="Follow the log output."),
    text_option(
        "--since TIME",
        "Show only lines since then: an age such as 10m or 1h30m, a date such as "
        "2026-01-31T19:00:00 (local time, unless it ends with Z or +01:00), or a Unix time.",
    ),
    text_option("--until TIME", "Show only lines up to then; TIME is as for --since."),
    index_option,
    click.option(
        "-n",
        "--tail",
        default="all",
        show_default=True,
        help="Number of lines to show from the end of each task's log.",
    ),
    click.option("-t", "--timestamps", is_flag=True, help="Show timestamps."),
    click.option(
        "--raw", "--no-log-prefix", is_flag=True, help="Do not prefix lines with their task."
    ),
)


@click.command("logs")
@click.argument("name", metavar="SERVICE|TASK")
@_options
@no_color_option
@pass_client
def logs(client: EngineClient, name: str, *, shown: _Format) -> None:
    """Show the logs of a service or task.

    Lines are sorted by time, or printed as they arrive with --follow. What a container wrote to
    standard error is printed to standard error.
    """
    _show(client, [_find(client, name)], shown)


@click.command("logs")
@click.argument("names", nargs=-1, metavar="[STACK|SERVICE|TASK]...")
@_options
@no_color_option
@pass_client
def stack_logs(client: EngineClient, names: tuple[str, ...], *, shown: _Format) -> None:
    """Show the logs of a stack, service or task; by default of the project in this directory.

    Lines are sorted by time, or printed as they arrive with --follow. What a container wrote to
    standard error is printed to standard error.
    """
    sources: list[_Source] = []
    for name in dict.fromkeys(names) or [stack_here()]:
        services = client.services({"label": stack_label(name)})
        if not services and not names:
            raise StackError(f"nothing found in stack: {name}")
        if services and root_option("project_name") and named_services([name], lambda: client):
            services = []  # the project's service wins over the stack of that name
        sources += _sources(services) or [_find(client, name)]
    _show(client, sources, shown)


def _sources(services: Iterable[Service]) -> list[_Source]:
    return [
        _Source(f"services/{one['ID']}", _has_terminal(one["Spec"].get("TaskTemplate") or {}))
        for one in sorted(services, key=lambda one: str(one["Spec"]["Name"]))
    ]


class _Source(NamedTuple):
    """The path of a service or task, and whether its containers have a terminal."""

    place: str
    has_terminal: bool


def _show(client: EngineClient, sources: list[_Source], shown: _Format) -> None:
    """Print the logs of all sources: sorted by time, or with --follow as they arrive."""
    since = unix_time_of("--since", shown.since, client.now_s)
    until = unix_time_of("--until", shown.until, client.now_s)
    if shown.index:
        _check_replica(client, sources, shown.index)
    left_s = float(until) - client.now_s() + _LAST_LINES_S if until else None
    follows = shown.follow and (left_s is None or left_s > 0)

    def read(source: _Source) -> Iterator[list[LogLine]]:
        has_times = shown.timestamps or bool(until) or not follows
        query = {
            "stdout": 1,
            "stderr": 1,
            "details": 1,
            "follow": int(follows),
            "timestamps": int(has_times),
            "tail": shown.tail,
            "since": since or None,
        }
        with client.another() as own_client:
            framed = not source.has_terminal
            log = own_client.logs(source.place, query, framed=framed, timestamps=has_times)
            if shown.index:
                log = of_replica(client, log, shown.index)
            yield from before(log, float(until)) if until else log

    if not follows:
        _print(client, in_order_of_time(chain.from_iterable(map(read, sources))), shown)
    elif len(sources) == 1 and left_s is None:
        _print(client, read(sources[0]), shown)
    else:
        threads = ThreadPoolExecutor(len(sources))
        try:
            running = [threads.submit(_print, client, read(one), shown) for one in sources]
            limit_s = left_s and min(left_s, threading.TIMEOUT_MAX)
            for one in wait(running, limit_s, FIRST_EXCEPTION).done:
                one.result()
        finally:  # the threads end with the process
            threads.shutdown(wait=False, cancel_futures=True)


def _check_replica(client: EngineClient, sources: list[_Source], index: int) -> None:
    """Refuse --index unless the only source is a service that has such a replica."""
    kind, _, service_id = sources[0].place.partition("/")
    if len(sources) != 1 or kind != "services":
        raise UsageError("--index: name exactly one service")
    if not any(task.get("Slot") == index for task in client.tasks({"service": service_id})):
        name = client.service(service_id)["Spec"]["Name"]
        raise StackError(f"--index: {name} has no replica {index}: see 'stack service ps {name}'")


def _print(client: EngineClient, log: Iterable[list[LogLine]], shown: _Format) -> None:
    """Print batches of lines, each line to the stream that its container wrote it to.

    Long lines arrive in parts, of which only the first gets the task's name and the timestamp.
    """
    prefixes: dict[str, bytes] = {}  # by the ID of the task
    unfinished: tuple[str, bool] | None = None  # the task and stream whose last line has no end yet
    for batch in log:
        for (task_id, is_error), lines in groupby(batch, key=attrgetter("task_id", "is_error")):
            parts = []
            is_line_start = unfinished != (task_id, is_error)
            for line in lines:
                if is_line_start:
                    if not shown.raw and task_id not in prefixes:
                        name = _task_name(client, line)
                        prefixes[task_id] = f"{one_line(name)} | ".encode()
                    parts.append(prefixes.get(task_id, b""))
                    if shown.timestamps:
                        parts.append(f"{line.timestamp} ".encode())
                parts.append(line.text)
                is_line_start = line.text.endswith(b"\n")
            unfinished = None if is_line_start else (task_id, is_error)
            out = sys.stderr if is_error else sys.stdout
            out.buffer.write(b"".join(parts))
            out.flush()


def _find(client: EngineClient, name: str) -> _Source:
    try:
        return _sources([find_service(client, name, in_any_stack=True)])[0]
    except NotDeployed:
        raise
    except NotFound as error:
        with suppress(NotFound):
            task = client.task(name)
            return _Source(f"tasks/{task['ID']}", _has_terminal(task.get("Spec") or {}))
        error.args = (f"service or task {name} not found",)
        raise


def _has_terminal(template: Json) -> bool:
    return bool((template.get("ContainerSpec") or {}).get("TTY"))


def _task_name(client: EngineClient, line: LogLine) -> str:
    """Return the names of a line's task and node: "web.1@h2"."""
    with suppress(NotFound):
        found = client.task(line.task_id)
        service = client.service(found["ServiceID"])["Spec"]["Name"]
        node = node_name(client.node(line.node_id))
        return f"{service}.{found.get('Slot') or line.node_id}@{node}"
    # The task has left the history, or its service or node is gone: IDs replace the missing names.
    task = line.task_id
    node = line.node_id
    if line.service_id:
        with suppress(NotFound):
            task = f"{client.service(line.service_id)['Spec']['Name']}.{short_id(task)}"
    with suppress(NotFound):
        node = node_name(client.node(node))
    return f"{task}@{node}"
