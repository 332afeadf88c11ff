"""``stack exec`` and ``stack attach``: connect to a process in a task, on whatever node it is."""

import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from types import FrameType
from typing import TypeVar

import click
import msgspec

from stack.cli.container_terminal import converse, exit_code
from stack.cli.task_target import find_target, reaching
from stack.console.command_context import pass_client
from stack.console.option_groups import Decorator, option_group, repeated_option, text_option
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.containers import Containers
from stack.engine.payloads import Json
from stack.errors import EngineError, StackError, UsageError

T = TypeVar("T")


def _detach_keys_option(what: str) -> Decorator:
    text = f"Keys that leave the {what} alone, such as ctrl-p,ctrl-q."
    return text_option("--detach-keys KEYS", text)


class Process(msgspec.Struct, frozen=True):
    """The options that ``stack exec`` and ``stack run`` share."""

    detach: bool
    env: tuple[str, ...]
    user: str
    workdir: str
    no_tty: bool
    interactive: bool
    tty: bool

    def __post_init__(self) -> None:
        if self.tty and self.no_tty:
            raise UsageError("--tty and --no-tty contradict each other: leave out one")

    @property
    def has_terminal(self) -> bool:
        """Whether the command gets a terminal."""
        is_one = sys.stdin.isatty() and sys.stdout.isatty()
        return (self.tty or is_one) and not (self.no_tty or self.detach)

    @property
    def variables(self) -> list[str]:
        """Each as NAME=VALUE; one without a value has that of this process, if any."""
        known = (one for one in self.env if "=" in one or one in os.environ)
        return [one if "=" in one else f"{one}={os.environ[one]}" for one in known]


process_options = option_group(
    "process",
    Process,
    click.option("-d", "--detach", is_flag=True, help="Start the command and leave it alone."),
    repeated_option("-e, --env NAME[=VALUE]", "Set a variable. Repeatable."),
    text_option("-u, --user USER[:GROUP]", "Run as this user."),
    text_option("-w, --workdir PATH", "Run in this directory."),
    click.option("-T", "--no-tty", "--no-TTY", is_flag=True, help="Give the command no terminal."),
    click.option("-i", "--interactive", is_flag=True, help="Accepted: input is always connected."),
    click.option("-t", "--tty", is_flag=True, help="Give it a terminal. Default: if this is one."),
)


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("target", metavar="SERVICE|TASK")
@click.argument("command", nargs=-1, required=True, metavar="COMMAND [ARG]...")
@process_options
@click.option("--privileged", is_flag=True, help="Give the command extended privileges.")
@_detach_keys_option("command")
@pass_client
def exec_(
    client: EngineClient,
    *,
    target: str,
    command: tuple[str, ...],
    process: Process,
    privileged: bool,
    detach_keys: str,
) -> int:
    """Run a command in the container of a task, on any node.

    SERVICE means its first running task. The command gets a terminal if this is one, and its exit
    code is that of 'stack exec'.
    """
    found, containers = find_target(client, target), client.containers
    request: Json = {
        "Cmd": command,
        "Env": process.variables,
        "User": process.user,
        "WorkingDir": process.workdir,
        "Privileged": privileged,
        "Tty": process.has_terminal,
        **dict.fromkeys(("AttachStdin", "AttachStdout", "AttachStderr"), not process.detach),
        "DetachKeys": detach_keys,
    }
    with reaching(client, found):
        exec_id = _unpaused(found.name, lambda: containers.create_command(found.container, request))
    if process.detach:
        _unpaused(found.name, lambda: containers.start_command_detached(exec_id))
        return 0
    is_over = converse(
        *_unpaused(found.name, lambda: containers.start_command(exec_id, tty=process.has_terminal)),
        has_input=True,
        has_terminal=process.has_terminal,
        resize=partial(containers.resize, f"exec/{exec_id}"),
        detach_keys=detach_keys,
    )
    if not is_over:
        say("\nthe command goes on without this terminal", err=True)
        return 0
    return exit_code(lambda: containers.command(exec_id)) or 0


def _unpaused(name: str, request: Callable[[], T]) -> T:
    """Send a request, and repeat it for two minutes while the container is paused."""
    for attempt in range(240):
        try:
            return request()
        except EngineError as error:
            if "is paused" not in str(error):
                raise
        if not attempt:
            say(f"{name} is paused, as for a backup or transfer of its volume: waiting", err=True)
        time.sleep(0.5)
    raise StackError(f"{name} is still paused: try again later, or end a 'docker pause' of it")


@click.command()
@click.argument("target", metavar="SERVICE|TASK")
@click.option("--no-stdin", is_flag=True, help="Do not connect standard input.")
@click.option(
    "--sig-proxy/--no-sig-proxy",
    default=True,
    show_default=True,
    help="Pass Ctrl-C and other signals on to the process, if it has no terminal.",
)
@_detach_keys_option("task")
@pass_client
def attach(
    client: EngineClient, target: str, *, no_stdin: bool, sig_proxy: bool, detach_keys: str
) -> int:
    """Connect to the main process of a task, on any node.

    SERVICE means its first running task. If the process ends, its exit code is that of
    'stack attach'.
    """
    found = find_target(client, target)
    container, containers = found.container, client.containers
    with reaching(client, found):
        config = containers.inspect(container)["Config"]
    has_terminal = bool(config["Tty"])
    has_input = bool(config["OpenStdin"]) and not no_stdin
    attached = containers.attach(container, detach_keys, has_input=has_input)
    with passed_signals(containers, container, is_wanted=sig_proxy and not has_terminal):
        is_over = converse(
            *attached,
            has_input=has_input,
            has_terminal=has_terminal,
            resize=partial(containers.resize, f"containers/{container}"),
            detach_keys=detach_keys,
        )
    if not is_over:
        say("\nthe task goes on without this terminal", err=True)
        return 0
    return exit_code(lambda: containers.inspect(container)["State"]) or 0


@contextmanager
def passed_signals(containers: Containers, container: str, *, is_wanted: bool) -> Iterator[None]:
    """Send signals that this process gets to the container; the third Ctrl-C is for this one."""
    interrupts = count(1)

    def send(number: int, _frame: FrameType | None) -> None:
        if number == signal.SIGINT and next(interrupts) == 3:
            raise KeyboardInterrupt
        with suppress(StackError):  # it has ended
            containers.kill(container, signal.Signals(number).name)

    kinds = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP) if is_wanted else ()
    previous = {kind: signal.signal(kind, send) for kind in kinds}
    try:
        yield
    finally:
        for kind, before in previous.items():
            signal.signal(kind, before)
