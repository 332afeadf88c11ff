"""``stack cluster doctor``: has all nodes diagnose problems, and prints their findings."""

import contextlib

import click

from stack.console.command_context import pass_client
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine_api.wording import counted
from stack.errors import StackError
from stack.features.doctor.output import encryption_summary

_COLUMNS = {
    "Severity": "SEVERITY",
    "Check": "CHECK",
    "Node": "NODE",
    "Text": "FINDING",
    "Remedy": "REMEDY",
}


@click.command()
@list_options
@pass_client
def doctor(client: EngineClient, *, listing: Listing) -> None:
    """Diagnose problems on all nodes and between them.

    Takes about five seconds. Finds nodes that are down, engines that do not respond, full disks,
    services whose tasks fail or find no node, managers that lag behind the leader, different
    releases of stackd, closed ports (2377, 4788, 4789), MTU problems, firewalls that are open or
    block published ports, clocks that differ, certificates that were not renewed, leftovers of
    networks, nodes without stack-netd, and published ports that are in use by other programs. The
    content of volumes is not checked.

    If networks are encrypted, it says which and with what, and finds nodes that cannot encrypt.

    Without a leader, and on a locked manager, only the managers are checked.

    Exit codes: 0 no errors; 1 errors found, or the cluster cannot be reached.
    """
    found = client.diagnose()
    is_for_people = listing.form == "table" and not listing.quiet
    if is_for_people and not found:
        say("No problems found.")
    else:
        listing.show(found, _COLUMNS, "Node")
    if is_for_people and not any(one["Check"] == "managers" for one in found):  # or no state
        with contextlib.suppress(StackError):
            for line in encryption_summary(client):
                say(line)
    errors = sum(1 for one in found if one["Severity"] == "error")
    if errors:
        raise StackError(f"{counted(errors, 'error')} found")
