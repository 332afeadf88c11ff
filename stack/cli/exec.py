"""``stack exec`` and ``stack attach``: connect to a process in a task, on whatever node it is."""

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType

import click

from stack.cli.container_terminal import converse, exit_code
from stack.cli.task_target import find_target, reaching
from stack.console.command_context import pass_client
from stack.console.option_groups import Decorator, repeated_option, text_option
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.containers import Containers
from stack.engine.payloads import Json
from stack.errors import StackError, UsageError


def _detach_keys_option(what: str) -> Decorator:
    text = f"Keys that leave the {what} alone, such as ctrl-p,ctrl-q."
    return text_option("--detach-keys KEYS", text)


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("target", metavar="SERVICE|TASK")
@click.argument("command", nargs=-1, required=True, metavar="COMMAND [ARG]...")
@click.option("-d", "--detach", is_flag=True, help="Start the command and leave it alone.")
@repeated_option("-e, --env NAME[=VALUE]", "Set a variable. Repeatable.")
@text_option("-u, --user USER[:GROUP]", "Run as this user.", "User")
@text_option("-w, --workdir PATH", "Run in this directory.", "WorkingDir")
@click.option(
    "--privileged", "Privileged", is_flag=True, help="Give the command extended privileges."
)
@click.option("-T", "--no-tty", is_flag=True, help="Give the command no terminal.")
@click.option(
    "-i", "--interactive", is_flag=True, help="Accepted as by Docker's client: input is connected."
)
@click.option(
    "-t", "--tty", is_flag=True, help="Give the command a terminal. Default: if this is one."
)
@_detach_keys_option("command")
@pass_client
def exec_(  # noqa: PLR0913 - the options of Docker's command
    client: EngineClient,
    *,
    target: str,
    command: tuple[str, ...],
    detach: bool,
    env: tuple[str, ...],
    no_tty: bool,
    interactive: bool,  # noqa: ARG001 - for the habit of typing -it
    tty: bool,
    detach_keys: str,
    **members: object,  # of the request
) -> int:
    """Run a command in the container of a task, on any node.

    SERVICE means its first running task. The command gets a terminal if this is one, and its exit
    code is that of 'stack exec'.
    """
    if tty and no_tty:
        raise UsageError("--tty and --no-tty contradict each other: leave out one")
    found = find_target(client, target)
    has_terminal = tty or (sys.stdin.isatty() and sys.stdout.isatty() and not no_tty)
    has_terminal = has_terminal and not detach
    request: Json = {
        "Cmd": command,
        "Env": [one if "=" in one else f"{one}={os.environ[one]}" for one in env if _is_set(one)],
        **members,
        "Tty": has_terminal,
        "AttachStdin": not detach,
        "AttachStdout": not detach,
        "AttachStderr": not detach,
        "DetachKeys": detach_keys,
    }
    containers = client.containers
    with reaching(client, found):
        exec_id = containers.create_command(found.container, request)
    if detach:
        containers.start_command_detached(exec_id)
        return 0
    stream, early = containers.start_command(exec_id, tty=has_terminal)
    is_over = converse(
        stream,
        early,
        has_input=True,
        has_terminal=has_terminal,
        resize=partial(containers.resize, f"exec/{exec_id}"),
        detach_keys=detach_keys,
    )
    if not is_over:
        say("\nthe command goes on without this terminal", err=True)
        return 0
    return exit_code(lambda: containers.command(exec_id))


def _is_set(variable: str) -> bool:
    return "=" in variable or variable in os.environ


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
    query = {"stream": 1, "stdout": 1, "stderr": 1, "stdin": int(has_input)}
    stream, early = containers.attach(container, {**query, "detachKeys": detach_keys or None})
    with _passed_signals(containers, container, is_wanted=sig_proxy and not has_terminal):
        is_over = converse(
            stream,
            early,
            has_input=has_input,
            has_terminal=has_terminal,
            resize=partial(containers.resize, f"containers/{container}"),
            detach_keys=detach_keys,
        )
    if not is_over:
        say("\nthe task goes on without this terminal", err=True)
        return 0
    return exit_code(lambda: containers.inspect(container)["State"])


@contextmanager
def _passed_signals(containers: Containers, container: str, *, is_wanted: bool) -> Iterator[None]:
    """Send signals that this process gets to the container."""

    def send(number: int, _frame: FrameType | None) -> None:
        with suppress(StackError):  # it has ended
            containers.kill(container, signal.Signals(number).name)

    kinds = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP) if is_wanted else ()
    previous = {kind: signal.signal(kind, send) for kind in kinds}
    try:
        yield
    finally:
        for kind, before in previous.items():
            signal.signal(kind, before)
