"""Shows the progress of a deployment: as lines, as a live view on a terminal, or as JSON."""

import math
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Final

import click
import msgspec

from stack.console import terminal
from stack.console.command_context import now_s, print_warnings
from stack.console.output.terminal_table import shortened
from stack.console.project_choice import root_option
from stack.console.terminal import GREEN, RED, YELLOW, say, say_json
from stack.deploy.events import (
    AddressEvent,
    AnyEvent,
    BackupEvent,
    EndEvent,
    FailureEvent,
    FillEvent,
    ObjectEvent,
    PreviewEvent,
    Result,
    ScaleEvent,
    ServiceEvent,
    WarningEvent,
    failure_lines,
    line_of,
)
from stack.deploy.poller import Poller
from stack.deploy.waiting.failure_details import failure_events
from stack.engine.client import EngineClient
from stack.errors import NotConverged, StackError

_MIN_LINE_WIDTH: Final = 20
"""Lines of the live view are not cut shorter than this, as they would say nothing."""

_RESULTS: dict[int, Result] = {
    2: "wrong",
    3: "rolled back",
    4: "unschedulable",
    5: "timed out",
}
"""The result for each exit code; others are failures."""


class Output:
    """Shows a deployment as a line per state change; warnings and failures go to standard error."""

    def __init__(self) -> None:
        self._printed: dict[str, str] = {}  # the last line of each service

    def tick(self) -> None:
        """Bring times up to date; called every moment while a command waits."""

    def poller(self) -> Poller:
        """Return a poller that keeps the output up to date while it sleeps."""

        def sleep(seconds: float) -> None:
            time.sleep(seconds)
            self.tick()

        return Poller(sleep=sleep, tick=self.tick)

    @contextmanager
    def showing_errors(self, client: EngineClient | None = None) -> Iterator[None]:
        """Show an error as the last event; with a client, also why tasks failed."""
        try:
            yield
        except StackError as error:
            if client is not None and isinstance(error, NotConverged):
                for event in failure_events(client, error.task_id, str(error)):
                    self.show(event)
            code = error.exit_code
            result = _RESULTS.get(code, "failed")
            self.show(EndEvent(result=result, exit_code=code, message=str(error)))
            raise

    def end(self, *, is_detached: bool = False) -> None:
        """Show the last event of a deployment that has succeeded."""
        self.show(EndEvent(result="accepted" if is_detached else "converged", exit_code=0))

    def show(self, event: AnyEvent) -> None:
        """Print an event."""
        match event:
            case ServiceEvent():
                line = terminal.one_line(line_of(event))
                if self._printed.get(event.name) != line:
                    self._printed[event.name] = line
                    say(line)
            case ObjectEvent() | ScaleEvent() | PreviewEvent():
                say(line_of(event))
            case FillEvent():
                if event.is_milestone:
                    say(line_of(event))
            case BackupEvent():
                say(event.message)
            case AddressEvent():
                say(f"{event.service}: {event.url} ({event.target})")
            case WarningEvent():
                print_warnings([event.message])
            case FailureEvent():
                for line in failure_lines(event):
                    say(line, err=True)
            case EndEvent():
                pass  # `stack.cli.main` prints the error


class QuietOutput(Output):
    """Shows only the warnings and failures of a deployment."""

    def show(self, event: AnyEvent) -> None:
        """Print an event if it is a problem."""
        if isinstance(event, WarningEvent | FailureEvent):
            super().show(event)


class LiveView(Output):
    """Prints lines, and below them one line per service that is updated in place."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._began = self._drawn_at = now()
        super().__init__()
        self._services: dict[str, tuple[ServiceEvent, float]] = {}  # each with its time
        self._drawn_lines = 0  # the number of lines on the screen that the next drawing replaces

    def show(self, event: AnyEvent) -> None:
        """Show an event."""
        self._erase()
        match event:
            case ServiceEvent():
                self._services[event.name] = event, self._now()
                self._draw()
            case FillEvent() if event.percent < 100:  # before any service has a line
                columns, _ = terminal.size()
                say(shortened(terminal.one_line(line_of(event)), _line_width(columns)))
                self._drawn_lines = 1
                self._drawn_at = math.inf  # so that `tick` leaves the line alone
            case AddressEvent() | PreviewEvent() | FailureEvent() | EndEvent():
                self._draw(is_last=True)
                self._drawn_lines = 0  # so that it is not erased
                self._services.clear()
                super().show(event)
            case _:
                super().show(event)
                self._draw()

    def tick(self) -> None:
        """Draw the lines again when their seconds have changed."""
        if self._drawn_lines and self._now() - self._drawn_at >= 1:
            self._erase()
            self._draw()

    def _erase(self) -> None:
        if self._drawn_lines:
            sys.stdout.write(f"\x1b[{self._drawn_lines}A\x1b[J")
            self._drawn_lines = 0

    def _draw(self, *, is_last: bool = False) -> None:
        width, height = terminal.size()
        now = self._drawn_at = self._now()
        lines = [self._line(name, now, _line_width(width)) for name in sorted(self._services)]
        if not is_last and len(lines) >= height:  # what has left the screen cannot be erased
            lines[height - 2 :] = [f"and {len(lines) - height + 2} more services"]
        for line in lines:
            say(line)
        self._drawn_lines = len(lines)

    def _line(self, name: str, now: float, width: int) -> str:
        event, since = self._services[name]
        is_done = event.phase in {"running", "completed"}
        progress = terminal.one_line(line_of(event).removesuffix(f": {event.reason}"))
        seconds = int((since if is_done else now) - self._began)
        details = [event.reason, _wait_text(event, now - since)]
        phase = "" if is_done else f"{event.phase}, "
        shown = f"{progress} ({phase}{seconds} s)"
        explanation = ", ".join(filter(None, details))
        whole = f"{shown}: {explanation}" if explanation else shown
        text = shortened(terminal.one_line(whole), width)  # one line, or it could not be erased
        return terminal.paint(text[: len(progress)], _COLORS[event.phase]) + text[len(progress) :]


_COLORS = {
    **dict.fromkeys(("waiting", "starting", "updating"), YELLOW),
    **dict.fromkeys(("running", "completed"), GREEN),
    **dict.fromkeys(("rolling back", "stopped", "failed"), RED),
}


def _line_width(columns: int) -> int:
    """Return how wide a line may be; the last column stays free, or the terminal may wrap it."""
    return max(columns - 1, _MIN_LINE_WIDTH)


def _wait_text(event: ServiceEvent, passed_s: float) -> str:
    left = max(0, math.ceil(event.wait_s - passed_s))
    match event.waits_for:
        case "old task":
            return f"stopping the old task, up to {left} s" if left else "stopping the old task"
        case "next try":
            return f"next try in {left} s"
        case _:
            return ""


class JsonLines(Output):
    """Prints a JSON object per event; docs/reference/ci.md describes them."""

    def show(self, event: AnyEvent) -> None:
        """Print an event with its timestamp."""
        if isinstance(event, FillEvent) and not event.is_milestone:
            return
        moment = datetime.fromtimestamp(now_s(), UTC).isoformat(timespec="milliseconds")
        document = {"time": moment, **msgspec.to_builtins(event)}
        say_json(document, ensure_ascii=False)


def output_of(form: str = "auto") -> Output:
    """Return the output for a value of ``--output``; for "auto", ``--progress`` decides."""
    if form == "auto":
        form = root_option("progress") or "auto"
    if form == "quiet":
        return QuietOutput()
    if form == "json":
        return JsonLines()
    if form in ("auto", "tty") and terminal.is_capable(sys.stdout):
        return LiveView()
    return Output()


output_option = click.option(
    "--output",
    type=click.Choice(["auto", "plain", "json"]),
    callback=lambda _ctx, _param, form: output_of(form),
    default="auto",
    show_default=True,
    help="Progress output: plain prints a line per state change, json an event per line; auto is a "
    "live view on a terminal, else plain.",
)
