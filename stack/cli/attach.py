"""``stack attach``: connects to the main process of a task, on whatever node it is."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FrameType

import click

from stack.cli.container_terminal import converse, exit_code
from stack.cli.task_target import find_target, reaching
from stack.console.command_context import pass_client
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.containers import Containers
from stack.errors import StackError


@click.command()
@click.argument("target", metavar="SERVICE|TASK")
@click.option("--no-stdin", is_flag=True, help="Do not connect standard input.")
@click.option(
    "--sig-proxy/--no-sig-proxy",
    default=True,
    show_default=True,
    help="Pass Ctrl-C and other signals on to the process, if it has no terminal.",
)
@click.option(
    "--detach-keys",
    default="",
    metavar="KEYS",
    help="Keys that leave the task alone, such as ctrl-p,ctrl-q.",
)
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
