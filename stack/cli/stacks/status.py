"""``stack status`` and ``stack unlock``: show how a stack runs, and release its deployment lock."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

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
from stack.deploy.waiting.converge import event_of
from stack.deploy.waiting.schedule_status import is_scheduled
from stack.deploy.waiting.way_back import way_back
from stack.engine.client import CANNOT_JUDGE, EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.conditions import FAULTS
from stack.engine_api.wording import as_sentence
from stack.errors import EngineError, StackError
from stack.features.proxy.certificates import certificate_problem, expiry_of
from stack.features.proxy.outages import outage_of
from stack.translate.object_names import stack_label

_COLUMNS = table_columns("name", "phase", "counts=RUNNING", "reason")


@click.command()
@stack_argument
@format_options
@pass_client
def status(client: EngineClient, stack: str, *, listing: Listing) -> None:
    """Show the status of a stack's services, with the reason if one is not running.

    Below the table are the stack's domains, the current deployment and who started it. While all
    services are well, the mounted paths of the project are listed with their owners. In JSON and
    templates, each service's fields revision, rollout and lease describe the deployment, and paths
    lists the paths that it mounts, if any.
    """
    read_services = partial(
        client.services, {"label": stack_label(stack)}, status=True, conditions=True
    )
    reads: list[Callable[[], object]] = [
        partial(client.stack, stack),
        read_services,
        client.volumes,
    ]
    reads.append(client.proxy if listing.form == "table" else partial(client.stack_history, stack))
    click.get_current_context().with_resource(client.reading_ahead(*reads))
    state = deployment_status.stack_state(client, stack)
    note = deployment_status.describe_rollout(state)
    services = read_services()
    services.sort(key=lambda service: service["Spec"]["Name"])
    if not all("Condition" in service for service in services):
        raise StackError(CANNOT_JUDGE)
    found = list(map(_row, services))
    if not found:
        refuse_service(client, stack, "ps")
        reason = f": {note}" if note else ""
        raise StackError(f"nothing found in stack: {stack}{reason}")
    rows = [{**row, "counts": _counts(row)} for row in found]
    paths = owned_paths(client, stack)
    if listing.form == "table":
        rows = list(map(_for_people, rows, services, strict=True))
    else:
        deployment = msgspec.to_builtins(deployment_status.read_status(client, stack))
        rows = [row | _paths_of(row["name"], paths) | deployment for row in rows]
    if listing.form == "json":
        for row in rows:
            del row["counts"]  # redundant
    listing.show(rows, _COLUMNS)
    print_warnings(text for service in services for text in service["Condition"]["Warnings"])
    if listing.form == "table":
        is_abandoned = any(row["phase"] == "stopped" for row in found) and not state.get("Lease")
        advice = way_back(state) if is_abandoned else []
        domains = "\n".join(_domains(client, {row["name"] for row in found}))
        owners = "\n".join(map(str, paths)) if all(map(_is_well, rows)) else ""
        holder = deployment_status.describe_holder(state)
        for line in filter(
            None, (owners, *_outlooks(stack, services), domains, note, holder, *advice)
        ):
            say(f"\n{line}")


def _row(service: Service) -> Json:
    row = msgspec.structs.asdict(event_of(service))
    if problem := service["ServiceStatus"].get("Problem"):
        row["problem"] = {key.lower(): value for key, value in problem.items()}
    return row


def _for_people(shown: Json, service: Service) -> Json:
    """Return a service's row for the table, whose phases and reasons say more than in JSON."""
    row = dict(shown)
    if reason := service["Condition"].get("Reason"):
        row["reason"] = reason["Explanation"]
        if reason["Code"] == "starting":
            row["phase"] = "starting"
        elif reason["Code"] in FAULTS and row["phase"] not in ("stopped", "rolling back"):
            is_down = reason["Severity"] == "error" and not reason["IsDegraded"]
            row["phase"] = "unhealthy" if is_down else "degraded"
    if row["former"] and not row["running"]:  # the counts are of the new version
        row["reason"] = "; ".join(filter(None, ("the old version still runs", row["reason"])))
    if is_scheduled(service) and service["Schedule"].get("NextAt"):
        row |= {"phase": "scheduled", "counts": ""}
    elif row["phase"] == "running" and row["wanted"] == 0:
        row |= {"phase": "stopped", "reason": row["reason"] or "no replicas are wanted"}
    return row


def _is_well(row: Json) -> bool:
    """Whether a row of the table needs no attention, from which other lines could distract."""
    return row["phase"] in ("running", "completed", "scheduled") or row["wanted"] == 0


def _outlooks(stack: str, services: list[Service]) -> list[str]:
    """Return the `_outlook` of each service, but only one for all that wait for lost volumes."""
    troubled = {s["Spec"]["Name"]: s["Condition"] for s in services if "Reason" in s["Condition"]}
    waiting = [name for name in troubled if troubled[name]["Reason"]["Code"] == "lost-data"]
    if len(waiting) <= 1:
        return [_outlook(name, condition) for name, condition in troubled.items()]
    next_step = troubled[waiting[0]]["Reason"]["NextStep"]
    others = (_outlook(name, troubled[name]) for name in troubled if name not in waiting)
    return [one_line(f"Stack {stack} lacks the data of {', '.join(waiting)}. {next_step}"), *others]


def _outlook(name: str, condition: Json) -> str:
    """Return how a service with a reason is, and what comes next; "" if that is not known."""
    reason = condition["Reason"]
    remedy = as_sentence(reason["Remedy"])
    if reason["Code"] in FAULTS:
        return remedy and f"{name} {reason['Summary']}. {remedy}"
    next_step = reason["NextStep"]
    if not next_step and reason["Code"] in ("crashed", "cannot-run") and reason["Remedy"]:
        next_step = f"Look for the cause in its log: `stack logs {name}`."
    if not next_step or condition["Phase"] in ("running", "completed"):
        return ""
    if condition["IsJob"]:
        state = "has not completed"
    elif condition["Former"]:
        state = "is not updated"
    elif condition["Running"]:
        state = "lacks a task"
    else:
        state = "is down"
    return one_line(f"{name} {state}. {next_step}")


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
    that holds it with exit code 1; the services stay as they are. The managers continue to watch
    the deployment.
    """
    holder = deployment_status.describe_holder(deployment_status.stack_state(client, stack))
    if not holder:
        refuse_service(client, stack, "unlock", takes_stack=True)
        say(f"Stack {stack} is not locked")
        return
    client.break_lease(stack)
    say(f"Unlocked stack {stack}, {holder}")
