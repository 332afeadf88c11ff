"""``stack status`` and ``stack unlock``: show how a stack runs, and release its deployment lock."""

from collections.abc import Iterator
from contextlib import suppress

import click
import msgspec

from stack.console.command_context import pass_client, print_warnings
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, format_options
from stack.console.project_choice import stack_argument
from stack.console.stack_or_services import refuse_service
from stack.console.terminal import one_line, say
from stack.deploy.data.path_owners import OwnedPath, owned_paths
from stack.deploy.waiting import deployment_status
from stack.deploy.waiting.converge import read_progress
from stack.deploy.waiting.progress import Progress
from stack.deploy.waiting.way_back import way_back
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.task_errors import explain, is_with_offer
from stack.engine_api.wording import as_sentence
from stack.errors import EngineError, StackError
from stack.features.proxy.certificates import certificate_problem, expiry_of
from stack.features.proxy.outages import outage_of

_COLUMNS = table_columns("name", "phase", "counts=RUNNING", "reason")


@click.command()
@stack_argument
@format_options
@pass_client
def status(client: EngineClient, stack: str, *, listing: Listing) -> None:
    """Show the status of a stack's services, with the reason if one is not running.

    Below the table are the mounted paths of the project with their owners, the stack's domains, the
    current deployment and who started it. In JSON and templates, each service's fields revision,
    rollout and lease describe the deployment, and paths lists the paths that it mounts, if any.
    """
    state = deployment_status.stack_state(client, stack)
    note = deployment_status.describe_rollout(state)
    services = read_progress(client, stack, ())
    found = list(map(_row, services))
    if not found:
        refuse_service(client, stack, "ps")
        reason = f": {note}" if note else ""
        raise StackError(f"nothing found in stack: {stack}{reason}")
    rows = [{**row, "counts": _counts(row)} for row in found]
    paths = owned_paths(client, stack)
    if listing.form == "table":
        scheduled = {one.name for one in services if one.has_next_run}
        rows = [_for_people(row, is_scheduled=row["name"] in scheduled) for row in rows]
    else:
        deployment = msgspec.to_builtins(deployment_status.read_status(client, stack))
        rows = [row | _paths_of(row["name"], paths) | deployment for row in rows]
    if listing.form == "json":
        for row in rows:
            del row["counts"]  # redundant
    listing.show(rows, _COLUMNS)
    print_warnings(text for one in services for text in one.warnings)
    if listing.form == "table":
        is_abandoned = any(row["phase"] == "stopped" for row in found) and not state.get("Lease")
        advice = way_back(client, stack) if is_abandoned else []
        domains = "\n".join(_domains(client, {row["name"] for row in found}))
        owners = "\n".join(map(str, paths))
        holder = deployment_status.describe_holder(state)
        for line in filter(
            None, (*_outlooks(stack, found), owners, domains, note, holder, *advice)
        ):
            say(f"\n{line}")


def _row(service: Progress) -> Json:
    """Return the state of a service, with its present cause in place of an older task's error."""
    row = msgspec.structs.asdict(service.after_rollback().event)
    if unplaced := service.facts.recoverable or service.facts.unplaced:
        return row | {"reason": unplaced[0].error}
    if service.problem is None:
        return row
    problem = {key.lower(): value for key, value in service.problem.items()}
    if problem["kind"] == "starting" and problem["severity"] == "note":
        return row  # its reason says as much, or has the crash before this start
    reason = ": ".join(filter(None, (problem["summary"], problem["cause"])))
    return row | {"reason": reason, "problem": problem}


def _for_people(service: Json, *, is_scheduled: bool) -> Json:
    """Return a service's row for the table, whose phases and reasons say more than in JSON."""
    row = dict(service)
    if "problem" not in row:
        row["reason"] = explain(row["reason"]).cause
    elif row["phase"] not in ("stopped", "rolling back"):
        row["phase"] = _phase_of(row["problem"])
    if row["former"] and not row["running"]:  # the counts are of the new version
        row["reason"] = "; ".join(filter(None, ("the old version still runs", row["reason"])))
    if is_scheduled:
        row |= {"phase": "scheduled", "counts": ""}
    elif row["phase"] == "running" and row["wanted"] == 0:
        row |= {"phase": "stopped", "reason": row["reason"] or "no replicas are wanted"}
    return row


def _phase_of(problem: Json) -> str:
    if problem["kind"] == "starting":
        return "starting"
    return "unhealthy" if problem["severity"] == "error" else "degraded"


def _outlooks(stack: str, services: list[Json]) -> list[str]:
    """Return the `_outlook` of each service, but only one for all that wait for lost volumes."""
    waiting = [service for service in services if is_with_offer(service["reason"])]
    if len(waiting) <= 1:
        return list(map(_outlook, services))
    names = ", ".join(service["name"] for service in waiting)
    next_step = explain(waiting[0]["reason"]).next_step
    others = (_outlook(service) for service in services if service not in waiting)
    return [one_line(f"Stack {stack} lacks the data of {names}. {next_step}"), *others]


def _outlook(service: Json) -> str:
    """Return how a service with an error is, and what comes next; "" if that is not known."""
    name = service["name"]
    if problem := service.get("problem"):
        remedy = as_sentence(problem["remedy"])
        return f"{name} {problem['summary']}. {remedy}" if remedy else ""
    has_way_back = service["phase"] == "stopped"  # which is advised in place of the log
    next_step = explain(service["reason"], "" if has_way_back else f"stack logs {name}").next_step
    if not next_step or service["phase"] in ("running", "completed"):
        return ""
    if service["is_job"]:
        condition = "has not completed"
    elif service["former"]:
        condition = "is not updated"
    elif service["running"]:
        condition = "lacks a task"
    else:
        condition = "is down"
    return one_line(f"{name} {condition}. {next_step}")


def _paths_of(service: str, paths: list[OwnedPath]) -> dict[str, object]:
    own = [one.as_json() for one in paths if service in one.services]
    return {"paths": own} if own else {}


def _domains(client: EngineClient, services: set[str]) -> Iterator[str]:
    with suppress(EngineError):  # Docker Swarm has no reverse proxy
        proxy = client.proxy()
        for route in (one for one in proxy["Routes"] if one["Service"] in services):
            if not proxy["Nodes"]:
                text = "is not served: see 'stack proxy status'"
            elif problem := certificate_problem(route, client.now_s()):
                text = problem
            else:
                text = f"has a certificate until {expiry_of(route)} UTC"
            domain = f"{route['Service']}: https://{route['Name']}{route['Path']}"
            if outage := outage_of(route):
                yield f"{domain} {outage}"
            yield f"{domain} {text}"


def _counts(row: dict[str, object]) -> str:
    return f"{row['running']}/{'?' if row['wanted'] is None else row['wanted']}"


@click.command()
@click.argument("stack")
@pass_client
def unlock(client: EngineClient, stack: str) -> None:
    """Release the deployment lock of a stack.

    During a deployment other clients cannot change the stack. Releasing the lock ends the command
    that holds it with exit code 1; the services stay as they are. The managers continue to watch a
    deployment with --atomic.
    """
    holder = deployment_status.describe_holder(deployment_status.stack_state(client, stack))
    if not holder:
        refuse_service(client, stack, "unlock", takes_stack=True)
        say(f"Stack {stack} is not locked")
        return
    client.break_lease(stack)
    say(f"Unlocked stack {stack}, {holder}")
