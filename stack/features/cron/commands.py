"""``stack service run`` and ``runs``: start a cron job now, and list its runs."""

import time

import click

from stack.console.command_context import pass_client
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, format_options
from stack.console.service_names import find_service
from stack.console.terminal import say
from stack.deploy.job_triggers import check_may_run, is_manual_job
from stack.deploy.waiting.schedule_status import is_scheduled, moment, outcome, schedule_line
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service, Task
from stack.errors import StackError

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
    check_may_run(service["Spec"])
    if is_manual_job(service["Spec"]):
        raise StackError(f"job {name} has no schedule: 'stack run {name}' runs it")
    number = client.request("POST", f"/stackyard/services/{service['ID']}/run")["Number"]
    say(f"Started run {number} of {name}")
    if not detach:
        _wait_for_run(client, service["ID"], name, number)


def _wait_for_run(client: EngineClient, service_id: str, name: str, number: int) -> None:
    """Wait until a run has completed, and say once for each reason why its task is pending."""
    shown_reasons: set[str] = set()
    while True:
        time.sleep(_POLL_S)
        service = find_service(client, service_id)
        tasks = client.tasks({"service": service_id})
        if _has_completed(service, tasks, name, number):
            say(f"Run {number} of {name} completed")
            return
        for task in tasks:
            reason = task["Status"].get("Err", "")
            if task["Status"]["State"] == "pending" and reason and reason not in shown_reasons:
                shown_reasons.add(reason)
                say(f"Waiting: {reason}")


def _has_completed(service: Service, tasks: list[Task], name: str, number: int) -> bool:
    """Whether the run with this number has completed; false while it runs, or is yet to start.

    Raises:
        StackError: it has failed, or the service no longer records it.
    """
    recorded = (service.get("Schedule") or {}).get("Runs")
    ours = next((one for one in recorded or () if one["Number"] == number), None)
    if ours is None:
        if recorded is None or any(one["Number"] > number for one in recorded):
            raise StackError(f"run {number} of {name} is no longer recorded")
        return False
    if ours["Outcome"] == "completed":
        return True
    if ours["Outcome"] == "running":
        return False
    of_run = (task for task in tasks if task.get("JobIteration", {}).get("Index") == number)
    has_exited = any(task["Status"].get("Reason") in {"exited", "hook-failed"} for task in of_run)
    logs = f"; see 'stack logs {name}'" if has_exited else ""
    raise StackError(f"run {number} of {name} {outcome(ours)}{logs}")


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
        rows = [_row(one) for one in rows]
    listing.show(rows, _COLUMNS)
    if listing.form == "table":
        say(f"\n{schedule_line(service)}")


def _row(recorded: Json) -> Json:
    return {
        "Number": str(recorded["Number"] or ""),
        "DueAt": "by hand" if recorded["IsManual"] else moment(recorded["DueAt"]),
        "StartedAt": moment(recorded["StartedAt"]),
        "EndedAt": moment(recorded["EndedAt"]),
        "Outcome": outcome(recorded),
    }
