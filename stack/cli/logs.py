"""``stack logs`` and ``stack service logs``: print the logs of tasks on all nodes."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor, as_completed
from itertools import groupby
from operator import attrgetter

import msgspec

from stack.cli.command_context import parse_since, pass_client
from stack.cli.output.listings import node_name
from stack.cli.parser import lazy_click as click
from stack.cli.service_names import add_full_names
from stack.cli.terminal import one_line
from stack.engine.client import EngineClient
from stack.engine.log_lines import LogLine
from stack.engine.payloads import Json
from stack.errors import NotFound
from stack.translate.object_names import stack_label


class _Format(msgspec.Struct, frozen=True):
    """The options of both commands."""

    follow: bool
    since: str
    tail: str
    timestamps: bool
    raw: bool


_options = click.option_group(
    "shown",
    _Format,
    click.option("-f", "--follow", is_flag=True, help="Follow the log output."),
    click.option(
        "--since",
        default="",
        metavar="TIME",
        help="Show only lines since then: an age such as 10m or 1h30m, or a Unix time.",
    ),
    click.option(
        "-n",
        "--tail",
        default="all",
        show_default=True,
        help="Number of lines to show from the end of each task's log.",
    ),
    click.option("-t", "--timestamps", is_flag=True, help="Show timestamps."),
    click.option("--raw", is_flag=True, help="Do not prefix lines with their task."),
)


@click.command("logs")
@click.argument("name", metavar="SERVICE|TASK")
@_options
@pass_client
def logs(client: EngineClient, name: str, *, shown: _Format) -> None:
    """Show the logs of a service or task.

    Lines from standard error go to standard error.
    """
    place, has_terminal = _find(client, name)
    _show(client, place, has_terminal=has_terminal, shown=shown)


@click.command("logs")
@click.argument("name", metavar="STACK|SERVICE|TASK")
@_options
@pass_client
def stack_logs(client: EngineClient, name: str, *, shown: _Format) -> None:
    """Show the logs of a stack, service or task.

    Lines from standard error go to standard error.
    """
    services = client.services({"label": stack_label(name)})
    if not services:
        place, has_terminal = _find(client, name)
        _show(client, place, has_terminal=has_terminal, shown=shown)
        return
    threads = ThreadPoolExecutor(len(services))  # each log needs its own connection
    try:
        running = [
            threads.submit(
                _show,
                client.another(),
                f"services/{service['ID']}",
                has_terminal=_has_terminal(service["Spec"].get("TaskTemplate") or {}),
                shown=shown,
            )
            for service in sorted(services, key=lambda one: str(one["Spec"]["Name"]))
        ]
        for one in as_completed(running):
            one.result()
    finally:  # the threads of followed logs end with the process
        threads.shutdown(wait=False, cancel_futures=True)


def _show(
    client: EngineClient,
    place: str,
    *,
    has_terminal: bool,
    shown: _Format,
) -> None:
    """Print one log as its lines arrive."""
    with client, client.another() as other:  # the log takes the first one
        names = _Names(other)
        query = {
            "stdout": 1,
            "stderr": 1,
            "details": 1,
            "follow": int(shown.follow),
            "timestamps": int(shown.timestamps),
            "tail": shown.tail,
            "since": parse_since(shown.since, client) or None,
        }
        log = client.logs(place, query, framed=not has_terminal, timestamps=shown.timestamps)
        unfinished: tuple[str, bool] | None = None  # whose line goes on: long ones come in parts
        for lines in log:
            for source, some in groupby(lines, key=attrgetter("task_id", "is_error")):
                parts, name, is_whole = [], None, unfinished != source
                for line in some:
                    if is_whole:
                        if name is None:
                            name = b"" if shown.raw else names.before(line)
                        parts.append(name)
                        if shown.timestamps:
                            parts.append(f"{line.timestamp} ".encode())
                    parts.append(line.text)
                    is_whole = line.text.endswith(b"\n")
                unfinished = None if is_whole else source
                out = sys.stderr if source[1] else sys.stdout
                out.buffer.write(b"".join(parts))
                out.flush()


def _find(client: EngineClient, name: str) -> tuple[str, bool]:
    """The path of the service or task, and whether its containers have a terminal."""
    found: Json
    try:
        service = client.service(name)
        place, found = f"services/{service['ID']}", service["Spec"].get("TaskTemplate") or {}
    except NotFound:
        try:
            task = client.task(name)
        except NotFound:
            error = NotFound(404, f"service or task {name} not found")
            add_full_names(error, client, name)
            raise error from None
        place, found = f"tasks/{task['ID']}", task.get("Spec") or {}
    return place, _has_terminal(found)


def _has_terminal(template: Json) -> bool:
    return bool((template.get("ContainerSpec") or {}).get("TTY"))


class _Names:
    """The names of tasks and nodes, cached; uses a connection of its own, beside the log's."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self._known: dict[str, bytes] = {}

    def before(self, line: LogLine) -> bytes:
        """Return what a line begins with, the names of its task and node: "web.1@h2 | "."""
        if line.task_id not in self._known:
            self._known[line.task_id] = f"{one_line(self._query(line))} | ".encode()
        return self._known[line.task_id]

    def _query(self, line: LogLine) -> str:
        try:
            task = self._client.task(line.task_id)
            service = self._client.service(task["ServiceID"])["Spec"]["Name"]
            node = node_name(self._client.node(line.node_id))
        except NotFound:  # removed meanwhile
            return f"{line.task_id}@{line.node_id}"
        return f"{service}.{task.get('Slot') or line.node_id}@{node}"
