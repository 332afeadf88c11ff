"""Describes tasks in Compose's terms, for ``stack ps --status`` and ``--services``.

Compose has one container for each replica, and no history. So a task that has been replaced has no
state here, and a service that ``stack stop`` has stopped counts as exited.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from stack.console.output.tables import age
from stack.console.output.terminal_table import AGO
from stack.deploy.waiting.task_status import has_ended
from stack.engine.payloads import Service, Task
from stack.engine_api.stopping import is_stopped
from stack.errors import UsageError

STATES: Final = ("created", "dead", "exited", "paused", "removing", "restarting", "running")

ALIVE: Final = ("restarting", "running")
"""The states that Compose lists without --all."""

_COMPOSE_FIELD: Final = re.compile(r"\.(Project|Service|State|Status|Health|ExitCode)\b")
_HEALTH: Final = {"starting": "starting", "running": "healthy"}
"""By the state of a task. A running one without a check is healthy."""


def checked_states(states: Collection[str]) -> Collection[str]:
    """Return the values of ``--filter status=`` if all are states of containers."""
    for state in states:
        if state not in STATES:
            raise UsageError(f"--filter: status={state} is not one of {', '.join(STATES)}")
    return states


def tasks_in(states: Collection[str], tasks: Iterable[Task]) -> list[Task]:
    """Return the tasks that have one of the states and have not been replaced."""
    return [task for task, state in _with_states(tasks) if state in states]


def wants_compose_fields(form: str) -> bool:
    """Whether the template of ``--format`` has a field of `compose_fields`."""
    return _COMPOSE_FIELD.search(form) is not None


def compose_fields(
    stack: str, services: Iterable[Service], tasks: Iterable[Task], now_s: float
) -> dict[str, dict[str, str]]:
    """Return the fields that Compose has of a container, by the IDs of tasks not yet replaced."""
    by_id = {service["ID"]: service for service in services}
    fields = {}
    for task, state in _with_states(tasks):
        service = by_id.get(task["ServiceID"], {})
        health = _health(task, service) if state == "running" else ""
        exit_code = str((task["Status"].get("ContainerStatus") or {}).get("ExitCode", 0))
        ago = age(task["Status"].get("Timestamp", ""), now_s)
        fields[task["ID"]] = {
            "Project": stack,
            "Service": service.get("Spec", {}).get("Name", "").removeprefix(f"{stack}_"),
            "State": state,
            "Status": _status(state, health, exit_code, ago),
            "Health": health,
            "ExitCode": exit_code,
        }
    return fields


def services_in(
    states: Collection[str], services: Iterable[Service], tasks: Iterable[Task]
) -> list[Service]:
    """Return the services that have a container in one of the states."""
    ids = {task["ServiceID"] for task in tasks_in(states, tasks)}
    return [
        service
        for service in services
        if service["ID"] in ids or ("exited" in states and is_stopped(service["Spec"]))
    ]


def _health(task: Task, service: Service) -> str:
    """Return the health of a running container; the port of a domain counts as a check."""
    status = task["Status"]
    if "UnhealthySince" in status:
        return "unhealthy"
    if status.get("ClosedPorts") and status["State"] == "running":
        counts = service.get("ServiceStatus")
        problem = counts.get("Problem", {}) if counts else {}
        return "starting" if problem.get("Severity") == "note" else "unhealthy"
    return _HEALTH.get(status["State"], "")


def _status(state: str, health: str, exit_code: str, ago: str) -> str:
    """Return a text such as "Up 2 minutes (unhealthy)"."""
    if state == "exited":
        return f"Exited ({exit_code}) {ago}"
    if state != "running":
        return state.capitalize()
    uptime = f"Up {ago.removesuffix(AGO)}".strip()
    if health == "starting":
        return f"{uptime} (health: starting)"
    return f"{uptime} ({health})" if health else uptime


def _with_states(tasks: Iterable[Task]) -> Iterator[tuple[Task, str]]:
    """Yield the live tasks, and the last task of each replica that has none, with their states."""
    by_replica: dict[tuple[str, object], list[Task]] = {}
    for task in tasks:
        replica = (task["ServiceID"], task.get("Slot") or task.get("NodeID"))
        by_replica.setdefault(replica, []).append(task)
    for history in by_replica.values():
        ended = sorted(filter(has_ended, history), key=lambda one: one.get("CreatedAt", ""))
        live = [task for task in history if not has_ended(task)]
        has_exited = bool(ended) and ended[-1]["Status"]["State"] != "shutdown"
        for task in live or ended[-1:]:
            yield task, _state(task, follows_exit=has_exited)


def _state(task: Task, *, follows_exit: bool) -> str:
    state = task["Status"]["State"]
    if state in ("rejected", "orphaned"):
        return "dead"
    if has_ended(task):
        return "exited"
    if task.get("DesiredState") == "remove":
        return "removing"
    has_container_up = bool((task["Status"].get("ContainerStatus") or {}).get("PID"))
    if state == "running" or has_container_up:  # a task is starting until it is healthy
        return "running"
    return "restarting" if follows_exit else "created"
