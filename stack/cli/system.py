"""``stack system dial-stdio`` and ``stack completion``: the commands that ssh and shells call."""

import os
from contextlib import closing

import click
from click.shell_completion import BashComplete, FishComplete, ZshComplete

from stack.console.command_context import given_context, given_host
from stack.console.terminal import say
from stack.engine.dial import become_root, connect_streams
from stack.engine.endpoint import STACKD_SOCKET, find_address
from stack.engine.transport import open_socket
from stack.errors import EngineUnreachable, UsageError


@click.group()
def system() -> None:
    """Low-level commands for other tools."""


@system.command("dial-stdio")
@click.pass_context
def dial_stdio(ctx: click.Context) -> None:
    """Connect standard input and output to the API.

    'stack -H ssh://HOST' runs this command on the other host.
    """
    # The caller chose this host: the current context of its user must not lead elsewhere.
    context = given_context(ctx) or ("default" if given_host(ctx) is None else "")
    endpoint = find_address(given_host(ctx), os.environ, context)
    if endpoint.scheme == "ssh" or endpoint.tls:
        raise UsageError(
            f"{endpoint.url}: dial-stdio supports only unix://, and tcp:// without TLS"
        )
    try:
        with closing(open_socket(endpoint)) as opened:
            connect_streams(0, 1, opened)
    except OSError as error:
        if isinstance(error, PermissionError) and endpoint.address == STACKD_SOCKET:
            become_root()
        raise EngineUnreachable(
            f"cannot connect to {endpoint.url}: {error.strerror or error} (is stackd running?)"
        ) from None


VARIABLE = "_STACK_COMPLETE"
"""The environment variable with which the script requests completions from click."""

_PLACES = """\b
bash  eval "$(stack completion bash)"     in ~/.bashrc
zsh   eval "$(stack completion zsh)"      in ~/.zshrc
fish  stack completion fish | source      in ~/.config/fish/config.fish
"""


@click.command("completion", epilog=_PLACES)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a completion script for SHELL."""
    kind = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}[shell]
    # only the template: click's own method would run the shell to get its version
    made = kind(click.get_current_context().find_root().command, {}, "stack", VARIABLE)
    say(made.source_template % made.source_vars())
