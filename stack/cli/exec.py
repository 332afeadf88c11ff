"""``stack exec``: runs a command in the container of a task, on whatever node it is."""

from __future__ import annotations

import os
import sys
from functools import partial

import click

from stack.cli.container_terminal import converse, exit_code
from stack.cli.task_target import find_target, reaching
from stack.console.command_context import pass_client
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import UsageError


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("target", metavar="SERVICE|TASK")
@click.argument("command", nargs=-1, required=True, metavar="COMMAND [ARG]...")
@click.option("-d", "--detach", is_flag=True, help="Start the command and leave it alone.")
@click.option(
    "-e", "--env", multiple=True, metavar="NAME[=VALUE]", help="Set a variable. Repeatable."
)
@click.option("-u", "--user", default="", metavar="USER[:GROUP]", help="Run as this user.")
@click.option("-w", "--workdir", default="", metavar="PATH", help="Run in this directory.")
@click.option("--privileged", is_flag=True, help="Give the command extended privileges.")
@click.option("-T", "--no-tty", is_flag=True, help="Give the command no terminal.")
@click.option(
    "-i", "--interactive", is_flag=True, help="Accepted as by Docker's client: input is connected."
)
@click.option(
    "-t", "--tty", is_flag=True, help="Give the command a terminal. Default: if this is one."
)
@click.option(
    "--detach-keys",
    default="",
    metavar="KEYS",
    help="Keys that leave the command alone, such as ctrl-p,ctrl-q.",
)
@pass_client
def exec_(  # noqa: PLR0913 - the options of Docker's command
    client: EngineClient,
    /,
    *,
    target: str,
    command: tuple[str, ...],
    detach: bool,
    env: tuple[str, ...],
    user: str,
    workdir: str,
    privileged: bool,
    no_tty: bool,
    interactive: bool,  # noqa: ARG001 - for the habit of typing -it
    tty: bool,
    detach_keys: str,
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
        "User": user,
        "WorkingDir": workdir,
        "Privileged": privileged,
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
