"""``stack version``: the versions of client, daemon and engine."""

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.output.rows import Row
from stack.console.output.tables import Listing, format_options
from stack.engine.client import EngineClient
from stack.errors import EngineUnreachable
from stack.version import package_version

_COLUMNS = {"Name": "PROGRAM", "Version": "VERSION", "ApiVersion": "API VERSION"}


@click.command("version")
@format_options
@pass_client
def version(client: EngineClient, *, listing: Listing) -> None:
    """Show the versions of this client, of the stackd it connects to, and of the engine there."""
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
    if daemon is None and client.is_stackd():
        daemon = "0.1.0"  # the only release that does not report its version
    engine = {"Name": "engine", "Version": found["Version"], "ApiVersion": found["ApiVersion"]}
    if daemon is None:
        return [engine]
    # stackd serves the API in place of the engine, and reports its own version of it
    return [{**engine, "Name": "stackd", "Version": daemon}, {**engine, "ApiVersion": ""}]
