"""``stack exec`` and ``stack attach``: connect to a process in a task, on whatever node it is."""

import time
from collections.abc import Callable
from functools import partial
from typing import Final

import click

from stack.cli.containers.task_target import find_target, reaching
from stack.console.command_context import pass_client
from stack.console.compose_options import index_option
from stack.console.container_terminal import Session, exit_code
from stack.console.option_groups import text_option
from stack.console.process_options import Process, process_options
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.docker_phrases import CONTAINER_IS_PAUSED
from stack.errors import EngineError, StackError
from stack.help_layout import SectionedCommand

_PAUSED_POLL_S: Final = 0.5
_PAUSED_TRIES: Final = 240
"""Together two minutes, which outlasts the usual pause for a backup or a volume transfer."""

_keys_option = text_option("--detach-keys KEYS", "Keys that detach, such as ctrl-p,ctrl-q.")


@click.command(
    "exec",
    cls=SectionedCommand,
    sections={
        "Options": "--env --user --workdir --index --detach",
        "Terminal": "--no-tty --tty --interactive --detach-keys",
    },
    context_settings={"allow_interspersed_args": False},
)
@click.argument("target", metavar="SERVICE|TASK")
@click.argument("command", nargs=-1, required=True, metavar="COMMAND [ARG]...")
@process_options
@click.option("--privileged", is_flag=True, help="Give the command extended privileges.")
@index_option
@_keys_option
@pass_client
def exec_(
    client: EngineClient,
    *,
    target: str,
    command: tuple[str, ...],
    process: Process,
    privileged: bool,
    index: int,
    detach_keys: str,
) -> int:
    """Run a command in the container of a task, on any node.

    For a SERVICE, its first running task is used. The command gets a terminal if you run it from
    one. 'stack exec' exits with the command's exit code.
    """
    found = find_target(client, target, index)
    containers = client.containers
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
    with reaching(found):
        exec_id = _retry_while_paused(
            found.name, lambda: containers.create_command(found.container, request)
        )
    if process.detach:
        _retry_while_paused(found.name, lambda: containers.start_command_detached(exec_id))
        return 0
    session = Session(containers, f"exec/{exec_id}", process.has_terminal, detach_keys=detach_keys)
    start = partial(containers.start_command, exec_id, tty=process.has_terminal)
    if not session.converse(*_retry_while_paused(found.name, start)):
        say("\nthe command keeps running in the background", err=True)
        return 0
    return exit_code(lambda: containers.command(exec_id)) or 0


def _retry_while_paused[T](name: str, request: Callable[[], T]) -> T:
    """Send a request, and repeat it for two minutes while the container is paused.

    Nodes hold a command back during a short pause of their own. They refuse it during a long one,
    and after ``docker pause``.
    """
    for attempt in range(_PAUSED_TRIES):
        try:
            return request()
        except EngineError as error:
            if CONTAINER_IS_PAUSED not in str(error):
                raise
        if not attempt:
            say(f"{name} is paused, probably for a backup or volume transfer: waiting", err=True)
        time.sleep(_PAUSED_POLL_S)
    raise StackError(f"{name} is still paused: try again later, or run 'docker unpause' on it")


@click.command()
@click.argument("target", metavar="SERVICE|TASK")
@click.option("--no-stdin", is_flag=True, help="Do not connect standard input.")
@index_option
@click.option(
    "--sig-proxy/--no-sig-proxy",
    default=True,
    show_default=True,
    help="Pass Ctrl-C and other signals on to the process, if it has no terminal.",
)
@_keys_option
@pass_client
def attach(
    client: EngineClient,
    target: str,
    *,
    no_stdin: bool,
    index: int,
    sig_proxy: bool,
    detach_keys: str,
) -> int:
    """Connect to the main process of a task, on any node.

    For a SERVICE, its first running task is used. If the process ends, 'stack attach' exits with
    the same exit code.
    """
    found = find_target(client, target, index)
    container = found.container
    containers = client.containers
    with reaching(found):
        config = containers.inspect(container)["Config"]
    has_terminal = bool(config["Tty"])
    has_input = bool(config["OpenStdin"]) and not no_stdin
    place = f"containers/{container}"
    passes_signals = sig_proxy and not has_terminal
    session = Session(containers, place, has_terminal, has_input, passes_signals, detach_keys)
    if not session.converse(*containers.attach(container, detach_keys, has_input=has_input)):
        say("\nthe task keeps running in the background", err=True)
        return 0
    return exit_code(lambda: containers.inspect(container)["State"]) or 0
