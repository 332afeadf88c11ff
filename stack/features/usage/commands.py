"""``stack top``: shows the CPU, memory and network usage of nodes, stacks, services and tasks."""

import os
import select
import sys
import termios
import time
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.option_groups import choice_option
from stack.console.output.tables import Listing, format_options
from stack.console.project_choice import stack_here
from stack.console.service_names import find_service
from stack.console.stack_or_services import (
    are_full_names,
    named_services,
    names_argument,
    only_stack,
)
from stack.console.terminal import BOLD, DIM, YELLOW, is_capable, one_line, paint, size
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.wording import BINARY, counted, format_size
from stack.errors import EngineUnreachable, Unavailable
from stack.features.usage import output

_INTERVAL_S = 2.0
_KEYS = "c CPU  m memory  n network  a name  b by node, stack, service, task  q quit"
_QUIT_KEYS = ("q", "\x1b", "\x04")  # the others are Escape and Ctrl-D
_KEY_BYTES = 16
"""Enough for the escape sequence of any key, so that one read takes all of it."""

_RESERVED_LINES = 6
"""Warnings leave so many lines of the screen to the summary, the keys and the table."""

_SORT_KEYS = {"c": "cpu", "m": "memory", "n": "network", "a": "name"}

_OPEN = "\x1b[?1049h\x1b[?25l"
"""Switches to the terminal's other screen and hides the cursor."""

_CLOSE = "\x1b[?25h\x1b[?1049l"
_HOME = "\x1b[H"
_CLEAR_LINE = "\x1b[K"
_CLEAR_BELOW = "\x1b[J"


@click.command()
@names_argument
@click.option(
    "--by",
    type=click.Choice(output.GROUPS),
    default=None,
    help="How to group the rows. Default: by service, or by task if you name a STACK or SERVICE.",
)
@choice_option("--sort", output.SORTS, "Column to sort by.")
@click.option("--once", is_flag=True, help="Print the table once and exit.")
@format_options
@pass_client
def top(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    by: str | None,
    sort: str,
    once: bool,
    listing: Listing,
) -> None:
    """Show the CPU, memory, network and disk usage of nodes, stacks, services and tasks.

    In a terminal the table updates live, and you can sort it with the keys shown. As in 'docker
    stats', 100 % CPU is one core, and memory excludes the inactive file cache.
    """
    stack, services = _chosen(client, names)
    view = _View(stack, services, by or ("task" if stack or services else "service"), sort)
    usage = client.usage(view.stack)
    if once or listing.form != "table" or not is_capable(sys.stdout):
        rows = view.rows(usage)
        shown = rows if listing.form == "json" else [output.with_texts(row) for row in rows]
        listing.show(shown, output.columns_of(view.by, rows))
        print_warnings(_missing(usage))
    else:
        _follow(client, usage, view)


def _chosen(client: EngineClient, names: tuple[str, ...]) -> tuple[str, list[str]]:
    """Return the stack to ask for, "" for all, and the full names of the services to show."""
    if not names:
        return "", []
    if services := named_services(names, lambda: client):
        return stack_here(), [find_service(client, name)["Spec"]["Name"] for name in services]
    if are_full_names(client, names):
        return "", list(names)
    return only_stack(names), []


@dataclass
class _View:
    """What is shown, and in which order."""

    stack: str
    services: list[str]  # full names; empty for all of the stack
    by: str
    sort: str

    def rows(self, usage: Json) -> list[Json]:
        """Return the rows in order."""
        if self.services:
            tasks = [task for task in usage["Tasks"] if task["Service"] in self.services]
            usage = {**usage, "Tasks": tasks}
        return output.usage_rows(
            usage, self.by, self.sort, is_whole=not (self.stack or self.services)
        )

    def press(self, key: str) -> None:
        """Change the view by a key."""
        if key == "b":
            self.by = output.GROUPS[(output.GROUPS.index(self.by) + 1) % len(output.GROUPS)]
        self.sort = _SORT_KEYS.get(key, self.sort)


def _missing(usage: Json) -> list[str]:
    return [f"no usage of node {one['Hostname']}: {one['Reason']}" for one in usage["Missing"]]


def _follow(client: EngineClient, usage: Json, view: _View) -> None:
    """Redraw until the user quits; while the server does not respond, the last figures stay."""
    problem = ""
    read_s = time.monotonic()
    with _full_screen() as has_keys:
        while True:
            _draw(usage, view, problem, has_keys=has_keys)
            key = _next_key(read_s + _INTERVAL_S - time.monotonic(), has_keys=has_keys)
            if key in _QUIT_KEYS:
                return
            if key:
                view.press(key)
                continue
            try:
                usage = client.usage(view.stack)
                problem = ""
            except (EngineUnreachable, Unavailable) as error:
                problem = f"retrying: {error}"
            read_s = time.monotonic()


def _draw(usage: Json, view: _View, problem: str, *, has_keys: bool) -> None:
    width, height = size()
    notes = [problem] if problem else []
    notes += _missing(usage)
    notes = notes[: max(0, height - _RESERVED_LINES)]
    rows = view.rows(usage)
    lines = [paint(_summary(usage, view)[:width], BOLD)]
    if has_keys:
        lines.append(paint(_KEYS[:width], DIM))
    lines += [paint(one_line(note)[:width], YELLOW) for note in notes]
    room = height - len(lines)
    headings, *table = output.screen(rows, output.columns_of(view.by, rows), view.sort, width, room)
    lines.append(paint(headings.text, BOLD))
    lines += [paint(line.text, DIM) if line.is_note else line.text for line in table]
    text = "\n".join(f"{line}{_CLEAR_LINE}" for line in lines)
    sys.stdout.write(f"{_HOME}{text}{_CLEAR_BELOW}")
    sys.stdout.flush()


def _summary(usage: Json, view: _View) -> str:
    """The first line: the hosts together, or the tasks of one stack."""
    tasks = usage["Tasks"]
    nodes = usage["Nodes"]
    clock = time.strftime("%H:%M:%S")
    if view.stack or not all("Cores" in node for node in nodes):
        cpu = sum(task["CpuCores"] for task in tasks)
        memory = format_size(sum(task["MemoryBytes"] for task in tasks), BINARY)
        name = f"{view.stack}: " if view.stack else ""
        return (
            f"{clock}  {name}{counted(len(tasks), 'task')}  CPU {cpu * 100:.1f} %  memory {memory}"
        )
    cpu = sum(node["CpuCores"] for node in nodes)
    cores = sum(node["Cores"] for node in nodes)
    used = format_size(sum(node["MemoryBytes"] for node in nodes), BINARY)
    total = format_size(sum(node["MemoryTotalBytes"] for node in nodes), BINARY)
    return (
        f"{clock}  {counted(len(nodes), 'node')}, {counted(len(tasks), 'task')}  "
        f"CPU {cpu:.1f} of {cores} cores  memory {used} of {total}"
    )


@contextmanager
def _full_screen() -> Iterator[bool]:
    """Use the terminal's other screen until Ctrl-C; yield whether single keys can be read."""
    before = termios.tcgetattr(sys.stdin) if sys.stdin.isatty() else None
    sys.stdout.write(_OPEN)
    try:
        if before:
            tty.setcbreak(sys.stdin)
        with suppress(KeyboardInterrupt):
            yield bool(before)
    finally:
        if before:
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)
        sys.stdout.write(_CLOSE)
        sys.stdout.flush()


def _next_key(seconds: float, *, has_keys: bool) -> str:
    """Wait for a key; "" if none is pressed in time.

    Arrows, which the mouse wheel sends too, arrive as several characters that begin with Escape.
    """
    readable, _, _ = select.select([sys.stdin] if has_keys else [], [], [], max(0.0, seconds))
    if not readable:
        return ""
    pressed = os.read(sys.stdin.fileno(), _KEY_BYTES).decode(errors="replace")
    if not pressed:  # the input has ended
        return "q"
    return pressed if pressed.startswith("\x1b") else pressed[0]
