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
@click.option("--strict", is_flag=True, help="Exit with 1 for warnings too.")
@list_options
@pass_client
def doctor(client: EngineClient, *, strict: bool, listing: Listing) -> None:
    """Diagnose problems on all nodes and between them.

    Takes about five seconds. Checks nodes, managers, engines, disks, services, cron jobs, volumes,
    backups, registry logins, certificates, releases, clocks, ports (2377, 4788, 4789), MTUs,
    firewalls and networks, and says which networks are encrypted.

    Without a leader, and on a locked manager, only the managers are checked.

    Exit codes: 0 no errors; 1 errors found, or the cluster cannot be reached.
    """
    found = client.diagnose()
    is_for_people = listing.form == "table" and not listing.quiet
    problems = [one for one in found if one["Severity"] != "note"]
    if found or not is_for_people:
        listing.show(problems if listing.quiet else found, _COLUMNS, "Node")
    if is_for_people and not problems:
        say("No problems found.")
    if is_for_people and not any(one["Check"] == "managers" for one in found):  # or no state
        with contextlib.suppress(StackError):
            for line in encryption_summary(client):
                say(line)
    if count := sum(strict or one["Severity"] == "error" for one in problems):
        raise StackError(f"{counted(count, 'problem' if strict else 'error')} found")
