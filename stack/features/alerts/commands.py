"""``stack alert``: adds, lists, tests and removes the receivers of alerts."""

from urllib.parse import quote

import click

from stack.console.command_context import pass_client
from stack.console.files import read_input_line
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.errors import StackError

_PATH = "/stackyard/alerts"
_COLUMNS = {"Name": "NAME", "Kind": "KIND", "Firing": "FIRING", "Error": "LAST ERROR"}


@click.group()
def alert() -> None:
    """Get a message when something breaks."""


@alert.command()
@click.argument("url")
@click.option(
    "--heartbeat",
    is_flag=True,
    help="Call URL each minute while the cluster has a leader, so that an outside monitor "
    "notices when the calls stop.",
)
@pass_client
def add(client: EngineClient, url: str, *, heartbeat: bool) -> None:
    """Send alerts to Slack, Discord, ntfy or any webhook.

    URL gets a test message now, an alert when a problem that 'stack cluster doctor' reports has
    lasted a minute, and a message when it is resolved. With '-' the URL is read from standard
    input.
    """
    url = read_input_line().strip() if url == "-" else url
    body = {"Url": url, "Kind": "heartbeat" if heartbeat else "webhook"}
    say(f"Added receiver {client.request('POST', _PATH, body=body)['Name']}; it accepted a test")
    if heartbeat:
        say("Check in that service that the test has arrived, as some services accept any URL.")


@alert.command()
@list_options
@pass_client
def ls(client: EngineClient, *, listing: Listing) -> None:
    """List the receivers; their URLs are never shown."""
    listing.show(client.request("GET", _PATH), _COLUMNS, "Name")


@alert.command()
@click.argument("name")
@pass_client
def rm(client: EngineClient, name: str) -> None:
    """Remove a receiver."""
    client.request("DELETE", f"{_PATH}/{quote(name, safe='')}")
    say(name)


@alert.command("test")
@pass_client
def send_test(client: EngineClient) -> None:
    """Send a test message to all receivers.

    The exit code is 1 if a message cannot be delivered.
    """
    receivers = client.request("GET", _PATH)
    if not receivers:
        raise StackError("no receivers: run 'stack alert add URL'")
    has_failed = False
    for receiver in receivers:
        error = client.request("POST", f"{_PATH}/{quote(receiver['Name'])}/test")["Error"]
        say(f"{receiver['Name']}: {error or 'accepted'}")
        if error:
            has_failed = True
    if has_failed:
        raise StackError("a test failed")
