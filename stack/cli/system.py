"""``stack system``, ``completion`` and ``version``: the commands that help lists as tools."""

import json
import os
import sys
from contextlib import closing

import click
from click.shell_completion import BashComplete, FishComplete, ZshComplete

from stack.console.command_context import api_client, given_context, given_host, print_warnings
from stack.console.consent import accept_option
from stack.console.duration_type import duration
from stack.console.output.rows import Row
from stack.console.output.tables import Listing, format_options, list_form
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.dial import become_root, connect_streams
from stack.engine.endpoint import STACKD_SOCKET, find_address
from stack.engine.transport import open_socket
from stack.errors import EngineUnreachable, UsageError
from stack.version import package_version
lazy from stack.cli.migrate import migrate_here  # slow to import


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


@system.command("migrate")
@click.argument("action", type=click.Choice(["migrate", "settle", "undo", "finish", "to-compose"]))
@click.argument("projects", metavar="PROJECT...", nargs=-1, required=True)
@click.option("--discard-files", "discards_files", is_flag=True, help="As for 'stack migrate'.")
@accept_option
@click.option("--directory", "parent", metavar="PATH", default="", help="As for 'stack migrate'.")
@click.option(
    "--timeout",
    "timeout_s",
    type=duration,
    metavar="SECONDS",
    required=True,
    help="Seconds to wait.",
)
@click.pass_context
def migrate(
    ctx: click.Context,
    action: str,
    projects: tuple[str, ...],
    *,
    discards_files: bool,
    timeout_s: float,
    parent: str,
) -> None:
    """Carry out a step of a migration on this host.

    'stack migrate' runs this command on the server.
    """
    migrate_here(
        ctx, action, projects, discards_files=discards_files, timeout_s=timeout_s, parent=parent
    )


@system.command("certificate")
@click.argument("step", type=click.Choice(["inspect", "provisional", "issue", "install"]))
@click.pass_context
def certificate(ctx: click.Context, step: str) -> None:
    """Carry out a step of a renewal on this host.

    'stack cluster renew' runs this command on the nodes. It reads and prints JSON.
    """
    try:
        body = json.load(sys.stdin)
    except ValueError as error:
        raise UsageError(f"standard input: expected JSON: {error}") from None
    say(json.dumps(api_client(ctx).request("POST", f"/stackyard/certificate/{step}", body=body)))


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


_COLUMNS = {"Name": "PROGRAM", "Version": "VERSION", "ApiVersion": "API VERSION"}


@click.command("version")
@format_options
@click.option("-f", "short_form", type=list_form, metavar="FORM", hidden=True)
@click.option("--short", is_flag=True, help="Print only the version number of this client.")
@click.pass_context
def version(ctx: click.Context, *, listing: Listing, short_form: str | None, short: bool) -> None:
    """Show the versions of this client, of the stackd it connects to, and of the engine there."""
    if short:
        say(package_version())
        return
    listing.form = short_form or listing.form
    if listing.form == "pretty":  # Compose's word for the default
        listing.form = "table"
    client = api_client(ctx)
    rows: list[Row] = [{"Name": "stack", "Version": package_version(), "ApiVersion": ""}]
    try:
        rows += _server_rows(client)
    except EngineUnreachable:
        listing.show(rows, _COLUMNS)
        raise
    listing.show(rows, _COLUMNS)
    if all(row["Name"] != "stackd" for row in rows):
        print_warnings([f"this is a Docker Engine, not stackd: {client.endpoint.url}"])


def _server_rows(client: EngineClient) -> list[Row]:
    found = client.version()
    components = {one["Name"]: one["Version"] for one in found.get("Components") or ()}
    daemon = components.get("stackd")
    engine = {"Name": "engine", "Version": found["Version"], "ApiVersion": found["ApiVersion"]}
    if daemon is None:
        return [engine]
    # stackd serves the API in place of the engine, and reports its own version of it
    return [{**engine, "Name": "stackd", "Version": daemon}, {**engine, "ApiVersion": ""}]
