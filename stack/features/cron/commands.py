"""``stack service run`` and ``runs``: start a cron job now, and list its runs."""

import time

import click

from stack.console.command_context import pass_client
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, format_options
from stack.console.service_names import find_service
from stack.console.terminal import say
from stack.deploy.schedule_status import is_scheduled, moment, outcome, schedule_line
from stack.engine.client import EngineClient
from stack.engine_api.docker_phrases import NON_ZERO_EXIT
from stack.engine_api.phrases import EXITED_WITH
from stack.errors import NotFound, StackError

_POLL_S = 0.3
_COLUMNS = table_columns("Number=RUN", "DueAt=DUE", "StartedAt=STARTED", "EndedAt=ENDED", "Outcome")


@click.command()
@click.argument("name", metavar="SERVICE")
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the end of the run.")
@pass_client
def run(client: EngineClient, name: str, *, detach: bool) -> None:
    """Run a cron job now, and wait for it to end.

    A cron job is a service with 'x-stack: {schedule: ...}'. The exit code is 1 if the run fails.
    The next scheduled run is not affected.
    """
    service = find_service(client, name, in_any_stack=True)
    name = service["Spec"]["Name"]
    try:
        number = client.request("POST", f"/stackyard/services/{service['ID']}/run")["Number"]
    except NotFound:
        find_service(client, name)
        raise StackError(
            "the leader does not support cron jobs: upgrade stackd on the managers"
        ) from None
    say(f"Started run {number} of {name}")
    said = {""}
    while not detach:
        time.sleep(_POLL_S)
        found = find_service(client, service["ID"])
        known = (found.get("Schedule") or {}).get("Runs")
        ours = next((one for one in known or () if one["Number"] == number), None)
        if known is None or (ours is None and any(one["Number"] > number for one in known)):
            raise StackError(f"run {number} of {name} is no longer recorded")
        if ours is not None and ours["Outcome"] == "completed":
            say(f"Run {number} of {name} completed")
            return
        if ours is not None and ours["Outcome"] != "running":
            has_exited = NON_ZERO_EXIT in ours["Reason"] or EXITED_WITH.is_in(ours["Reason"])
            logs = f"; see 'stack logs {name}'" if has_exited else ""
            raise StackError(f"run {number} of {name} {outcome(ours)}{logs}")
        for task in client.tasks({"service": service["ID"]}):
            if task["Status"]["State"] == "pending" and task["Status"].get("Err", "") not in said:
                said.add(task["Status"]["Err"])
                say(f"Waiting: {task['Status']['Err']}")


@click.command()
@click.argument("name", metavar="SERVICE")
@format_options
@pass_client
def runs(client: EngineClient, name: str, *, listing: Listing) -> None:
    """List the last runs of a cron job, the newest first."""
    service = find_service(client, name, in_any_stack=True)
    if not is_scheduled(service):
        why = schedule_line(service) or "it has no schedule"
        raise StackError(f"service {service['Spec']['Name']} has no runs: {why}")
    rows = service["Schedule"]["Runs"]
    if listing.form == "table":
        rows = [
            {
                **{key: moment(one[key]) for key in ("DueAt", "StartedAt", "EndedAt")},
                **({"DueAt": "by hand"} if one["IsManual"] else {}),
                "Number": str(one["Number"] or ""),
                "Outcome": outcome(one),
            }
            for one in rows
        ]
    listing.show(rows, _COLUMNS)
    if listing.form == "table":
        say(f"\n{schedule_line(service)}")
