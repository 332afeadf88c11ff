"""Makes the rows and columns of tables of services and tasks, such as that of ``stack ps``.

`stack.console.output.tables` prints them.
"""

import json
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, cast

from stack.console.command_context import print_warnings
from stack.console.output.rows import is_table, table_columns
from stack.console.output.tables import Listing, age, short_id
from stack.console.terminal import one_line, say
from stack.deploy.waiting.schedule_status import is_scheduled, schedule_line
from stack.deploy.waiting.task_status import task_warnings
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service, ServiceStatus, Task, node_name
from stack.engine_api.docker_phrases import NO_SUITABLE_NODE
from stack.engine_api.well_known import EXTENSION_LABEL
lazy from stack.engine_api.extensions import port_settings_of  # slow to import

SERVICE_COLUMNS = table_columns("ID", "Name", "Mode", "Replicas", "Image", "Ports")

TASK_COLUMNS = {
    "ID": "ID",
    "Name": "NAME",
    "Image": "IMAGE",
    "Node": "NODE",
    "DesiredState": "DESIRED STATE",
    "CurrentState": "CURRENT STATE",
    "Error": "ERROR",
    "Ports": "PORTS",
}


def service_rows(services: Iterable[Service]) -> list[dict[str, str]]:
    """The rows of services that were listed with their status, sorted by name."""
    rows = [_service_row(service) for service in services]
    return sorted(rows, key=lambda row: natural_order(row["Name"]))


def _service_row(service: Service) -> dict[str, str]:
    spec = service["Spec"]
    mode = spec.get("Mode") or {}
    given = service.get("Endpoint") or {}
    asked = _asked_ports(service)
    return {
        "ID": short_id(service["ID"]),
        "Name": spec["Name"],
        "Mode": next((name for key, name in _MODES.items() if key in mode), "replicated"),
        "Replicas": _counts({} if is_scheduled(service) else mode, service.get("ServiceStatus")),
        "Image": _image(spec.get("TaskTemplate") or {}),
        "Ports": _ports(given.get("Ports") or asked, service),
    }


_MODES = {"Global": "global", "ReplicatedJob": "replicated job", "GlobalJob": "global job"}


def _counts(mode: Json, status: ServiceStatus | None) -> str:
    """Running and desired tasks; for a service that runs to completion, also completed ones."""
    if not status:
        return ""
    counts = f"{status['RunningTasks']}/{status['DesiredTasks']}"
    completed = status.get("CompletedTasks", 0)
    if "ReplicatedJob" in mode:
        total = (mode["ReplicatedJob"] or {}).get("TotalCompletions", 1)
    elif "GlobalJob" in mode:
        total = status["DesiredTasks"] + completed
    elif completed:  # a one-shot that is no job
        total = status["DesiredTasks"] + (completed if "Global" in mode else 0)
    else:
        return counts
    return f"{counts} ({completed}/{total} completed)"


class _Port(NamedTuple):
    target: int
    published: int  # 0 if any free port will do, or none is published
    protocol: str


def _port_of(port: Json) -> _Port:
    return _Port(
        target=port.get("TargetPort", 0),
        published=port.get("PublishedPort", 0),
        protocol=port.get("Protocol", "tcp"),
    )


def show_tasks(
    client: EngineClient,
    tasks: Iterable[Task],
    listing: Listing,
    all_services: Sequence[Service] = (),
    more_fields: Mapping[str, dict[str, str]] = {},
) -> None:
    """Print tasks sorted by name. In a table, the older tasks of a slot stand below its newest.

    A task may be replaced at once, so among tasks with the same creation time those that are to
    shut down come last. A caller that has listed `all_services` saves a request by passing them.
    `more_fields` are for templates, by the IDs of the tasks.
    """
    tasks = sorted(
        tasks,
        key=lambda task: (task.get("CreatedAt", ""), task.get("DesiredState") != "shutdown"),
        reverse=True,
    )
    services = {one["ID"]: one for one in all_services or client.services()} if tasks else {}
    nodes = {one["ID"]: node_name(one) for one in client.nodes()} if tasks else {}
    now_s = client.now_s()
    rows = [
        _task_row(task, services, nodes, now_s) | more_fields.get(task["ID"], {}) for task in tasks
    ]
    offers: dict[str, None] = {}
    for task, row in zip(tasks, rows, strict=True):
        status = task.get("Status", {})
        if (
            listing.form == "table"
            and not listing.quiet
            and status.get("Reason") == "data-restorable"
        ):
            # A cell would cut the command, so that stands below the table.
            if row["Error"] and row["DesiredState"] != "Shutdown":
                offers[status["NextStep"]] = None
            if row["Error"] and not listing.is_whole:
                row["Error"] = f"{NO_SUITABLE_NODE} ({status['Cause']})"
    rows.sort(key=lambda row: natural_order(row["Name"]))
    if is_table(listing.form):
        previous = ""
        for row in rows:
            name = row["Name"]
            row["Name"] = f"\\_ {name}" if name == previous else name
            previous = name
    listing.show(rows, TASK_COLUMNS)
    for offer in offers:
        say(f"\n{one_line(f'A task lacks its data. {offer}')}", err=True)
    print_warnings(task_warnings(tasks))


def show_schedules(services: Iterable[Service], listing: Listing) -> None:
    """Say below a table when these services run next, and how their last runs went."""
    if listing.form != "table":
        return
    schedules = {service["Spec"]["Name"]: schedule_line(service) for service in services}
    lines = [f"{name}: {schedule}" for name, schedule in schedules.items() if schedule]
    for line in sorted(lines):
        say(one_line(line), err=True)


def _task_row(
    task: Task, services: Mapping[str, Service], nodes: Mapping[str, str], now_s: float
) -> dict[str, str]:
    status = task.get("Status") or {}
    service_id = task.get("ServiceID", "")
    node_id = task.get("NodeID", "")
    service = services.get(service_id)
    name = service["Spec"]["Name"] if service else service_id
    state = status.get("State", "").capitalize()
    current = f"{state} {age(status.get('Timestamp', ''), now_s)}".strip()
    if "UnhealthySince" in status:
        current += " (unhealthy)"
    if "KilledAfter" in status:
        current += f" (killed after {status['KilledAfter'] / 1e9:g} s)"
    of_run = cast("Service", {"Spec": {"Labels": task.get("Labels")}})  # a one-off task has its own
    return {
        "ID": short_id(task["ID"]),
        "Name": task.get("Name") or f"{name}.{task.get('Slot') or node_id}",
        "Image": _image(task.get("Spec") or {}),
        "Node": nodes.get(node_id) or task.get("RemovedNodeName", node_id),
        "DesiredState": task.get("DesiredState", "").capitalize(),
        "CurrentState": current,
        "Error": status.get("Err", ""),
        "Ports": _ports((status.get("PortStatus") or {}).get("Ports") or [], service or of_run),
    }


def _image(template: Json) -> str:
    image = str((template.get("ContainerSpec") or {}).get("Image", ""))
    return image.split("@", 1)[0]


def _ports(ports: Collection[Json], service: Service | None) -> str:
    """Describe ports with the addresses and allowed sources that their service gives them."""
    requested = set(map(_port_of, _asked_ports(service))) if service else set()
    settings = _port_limits(service) if service and ports else {}
    texts = []
    for port in map(_port_of, ports):
        # The settings of a port that the cluster has chosen are stored under the number 0.
        as_requested = port if port in requested or port in settings else port._replace(published=0)
        limits = settings.get(as_requested, _Limits())
        only = f" (only {' '.join(limits.allow)})" if limits.allow else ""
        for address in limits.addresses or ("*",):
            host = f"[{address}]" if ":" in address else address
            front = f"{host}:{port.published or ''}->" if port.published or limits.addresses else ""
            texts.append(f"{front}{port.target}/{port.protocol}{only}")
    return ", ".join(dict.fromkeys(texts))  # engines list IPv4 and IPv6 separately


def _asked_ports(service: Service) -> Collection[Json]:
    """Return the ports of a service's spec, without those that its networks close."""
    given = service.get("Endpoint") or {}
    is_limited = "StackyardPortSettings" in given
    asked = given["Spec"] if is_limited else service["Spec"].get("EndpointSpec") or {}
    return asked.get("Ports") or ()


class _Limits(NamedTuple):
    addresses: tuple[str, ...] = ()  # on which a port is published; () for all
    allow: tuple[str, ...] = ()  # the sources that reach it; () for all


def _port_limits(service: Service) -> dict[_Port, _Limits]:
    """Return the limits that a service and its networks put on its ports."""
    labels = service["Spec"].get("Labels") or {}
    if in_force := (service.get("Endpoint") or {}).get("StackyardPortSettings"):
        labels = {EXTENSION_LABEL: json.dumps({"ports": in_force})}
    if EXTENSION_LABEL not in labels:
        return {}
    return {
        _Port(one.target, one.published, str(one.protocol)): _Limits(one.addresses, one.allow)
        for one in port_settings_of(labels)
    }


def natural_order(text: str) -> list[tuple[int, str]]:
    """A sort key that puts web.2 before web.10."""
    parts = re.split(r"([0-9]+)", text)
    return [(int(part), "") if part.isdigit() else (0, part) for part in parts]
