"""Finds the container of the service or task that ``stack exec``, ``cp`` and ``attach`` name."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

from stack.console.output.listings import natural_order
from stack.console.project_choice import project_here
from stack.console.service_names import refuse_name_of_project, service_called
from stack.engine.client import EngineClient
from stack.engine.payloads import Service, Task, node_name, stack_in
from stack.engine_api.docker_phrases import NO_SUCH_CONTAINER
from stack.errors import NotFound, UsageError
from stack.translate.object_names import stack_label

_SHOWN_TASKS = 6


class Target(NamedTuple):
    """A container, and how messages call it.

    `hint` explains why there may be no such container.
    """

    container: str
    name: str
    hint: str = ""
    full_text: str = ""  # what was named, with its stack


class Replicas(NamedTuple):
    """The containers that a name stands for, and the names of its tasks that have none running."""

    targets: list[Target]
    absent: list[str]


def find_target(client: EngineClient, text: str, index: int = 0) -> Target:
    """Return the first container that `find_replicas` finds."""
    return find_replicas(client, text, index).targets[0]


def find_replicas(client: EngineClient, text: str, index: int = 0) -> Replicas:
    """Return the containers that a user names; there is at least one.

    That is a service (then its running tasks are meant, and last those that are not healthy yet), a
    task such as ``shop_web.2``, for global services ``agent.NODE``, or a container.
    `service_called` says when a name without its stack will do. An `index` above 0 chooses a
    replica of a service.

    Raises:
        NotFound: there is no such task, it does not run, or its service is not deployed.
        StackError: several stacks have a service of that name.
    """
    likely = [partial(_wanted_tasks, client, name) for name in _likely_names(text)]
    with client.reading_ahead(client.services, *likely):
        return _find_replicas(client, text, index)


@contextmanager
def reaching(target: Target) -> Iterator[None]:
    """Add a note to the server's error that the target's container does not exist, saying why."""
    try:
        yield
    except NotFound as error:
        if target.hint and NO_SUCH_CONTAINER in str(error):
            error.add_note(target.hint)
        raise


def _likely_names(text: str) -> list[str]:
    """Guess the full name of the service that a text means; a right guess saves a round trip."""
    name = text.partition(".")[0]
    if "_" in name:
        return [name]
    with suppress(UsageError):  # the search for the service reports it, if it matters
        if stack := project_here():
            return [f"{stack}_{name}"]
    return []


def _wanted_tasks(client: EngineClient, service_name: str) -> list[Task]:
    return client.tasks({"service": service_name, "desired-state": "running"})


def _find_replicas(client: EngineClient, text: str, index: int) -> Replicas:
    services = client.services()
    service, place = _service_and_place(services, text)
    if service is None:
        refuse_name_of_project(services, re.sub(r"\.[0-9]+$", "", text))
    if index and (service is None or place):
        raise UsageError(f"--index: {text} is no service: name a service, or leave out --index")
    if service is None:  # a container, or the ID of a task
        return Replicas([Target(text, text, _stack_hint(client, services, text))], [])
    full_name = service["Spec"]["Name"]
    if index and "Global" in service["Spec"]["Mode"]:
        raise UsageError(f"--index: {full_name} is global: name a task by its node, as {text}.NODE")
    place = str(index) if index else place
    tasks = _wanted_tasks(client, full_name)
    running = [one for one in tasks if one["Status"]["State"] == "running"]
    starting = [one for one in tasks if _awaits_readiness(one)]
    reachable = [*sorted(running, key=lambda one: one.get("Slot") or 0), *starting]
    for task in reachable:
        if place and place in _places(client, task):
            return Replicas([_target(full_name, task, _task_name(full_name, task))], [])
    if reachable and not place:
        targets = [_target(full_name, task, full_name) for task in reachable]
        absent = {_task_name(full_name, task) for task in tasks}
        absent -= {target.name for target in targets}
        return Replicas(targets, sorted(absent, key=natural_order))
    wanted = f"task {full_name}.{place}" if place else f"task of service {full_name}"
    raise NotFound(HTTPStatus.NOT_FOUND, f"no {wanted} runs: see 'stack service ps {full_name}'")


def _target(service_name: str, task: Task, full_text: str) -> Target:
    container = (task["Status"].get("ContainerStatus") or {}).get("ContainerID")
    name = _task_name(service_name, task)
    return Target(str(container), name, full_text=full_text)


def _task_name(service_name: str, task: Task) -> str:
    return f"{service_name}.{task.get('Slot') or task['NodeID']}"


def _service_and_place(services: list[Service], text: str) -> tuple[Service | None, str]:
    """Split ``SERVICE[.PLACE]``, where the place is a slot or a node; None if no service fits.

    Names of services and of hosts may have dots too, so the longest name of a service wins.
    """
    place = ""
    service = service_called(services, text)
    dots = [at for at, character in enumerate(text) if character == "."]
    while service is None and dots:
        at = dots.pop()
        place = text[at + 1 :]
        service = service_called(services, text[:at])
    return service, place


def _stack_hint(client: EngineClient, services: list[Service], name: str) -> str:
    """Return a hint with the stack's tasks if `name` is a stack and not a task, else ""."""
    names = {one["ID"]: one["Spec"]["Name"] for one in services if stack_in(one["Spec"]) == name}
    if not names:
        return ""
    tasks = client.tasks({"label": stack_label(name), "desired-state": "running"})
    running = sorted(
        (
            f"{names[one['ServiceID']]}.{one.get('Slot') or one['NodeID']}"
            for one in tasks
            if one["Status"]["State"] == "running" and one["ServiceID"] in names
        ),
        key=natural_order,
    )
    if not running:
        return f"{name} is a stack, and none of its tasks runs: see 'stack ps {name}'"
    more = f" and others: see 'stack ps {name}'" if len(running) > _SHOWN_TASKS else ""
    return f"{name} is a stack; write one of its tasks: {', '.join(running[:_SHOWN_TASKS])}{more}"


def _places(client: EngineClient, task: Task) -> tuple[str, ...]:
    """Return the possible suffixes of a task's name: its slot, or its node's ID and name."""
    if task.get("Slot"):
        return (str(task["Slot"]),)
    return task["NodeID"], node_name(client.node(task["NodeID"]))


def _awaits_readiness(task: Task) -> bool:
    """Whether a task's container runs, and waits for its health check or a domain's port."""
    status = task["Status"]
    awaits_port = status["State"] == "starting" and bool(status.get("ClosedPorts"))
    return awaits_port or status.get("Reason") == "not-healthy-yet"
