"""Removes a stack, or some of its objects, and waits until the tasks have ended.

`stackd` removes services, secrets and configs with one request, and the networks with another when
the tasks have left them.  It stops the services of one request in the reverse order of
``depends_on`` by itself.  Docker Swarm and older releases get a request for each object.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from stack.deploy.events import ObjectEvent, line_of
from stack.deploy.plan import Step
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import FileKind, Json
from stack.engine_api.extensions import dependencies_of
from stack.errors import EngineError, EngineUnreachable, NotFound, TimedOut, Unavailable
from stack.translate.object_names import stack_label

_ORDER = ("service", "secret", "config", "network")
_IDS_A_REQUEST = 100  # keeps the request line short enough for every server


def remove_stack(
    client: EngineClient,
    stack: str,
    *,
    timeout_s: float,
    report: Callable[[str], None],
    poller: Poller = Poller(),  # noqa: B008 (frozen)
    at_once: bool = False,
) -> bool:
    """Remove a stack as `remove_objects` does, and report each object.

    Returns when nothing of it is left: whether there was anything to remove.
    """
    label = {"label": stack_label(stack)}
    steps = [Step("remove", "service", s["Spec"]["Name"], {}, s) for s in client.services(label)]
    steps += _files(client, "secret", label) + _files(client, "config", label)
    networks = client.networks(label)
    steps += [Step("remove", "network", one["Name"], {}, {"ID": one["Id"]}) for one in networks]
    remove_objects(
        client,
        stack,
        sorted(steps, key=lambda step: step.name),
        timeout_s=timeout_s,
        notify=lambda event: report(line_of(event)),
        poller=poller,
        at_once=at_once,
        is_whole=True,
    )
    return bool(steps)


def remove_objects(
    client: EngineClient,
    stack: str,
    removals: Iterable[Step],
    *,
    timeout_s: float,
    notify: Callable[[ObjectEvent], None],
    poller: Poller = Poller(),  # noqa: B008 (frozen)
    at_once: bool = False,
    is_whole: bool = False,
) -> None:
    """Remove services, secrets, configs, and networks once the services' tasks have ended.

    A secret or config that is used outside of the stack stays, unless the stack `is_whole`: then
    that is an error, and its tasks are waited for even if it has no networks.  `timeout_s` is for
    the tasks to end, and again for each service that others depend on and each network to be free.
    With `at_once` the server takes many objects in a request.

    Raises:
        TimedOut: tasks were still there when the time was over.
        EngineError: the API refused a removal.
    """
    removals = sorted(removals, key=lambda step: _ORDER.index(step.kind))
    services = {step.object_id for step in removals if step.kind == "service"}
    networks = [step for step in removals if step.kind == "network"]
    labels = (step.current["Spec"].get("Labels") for step in removals if step.kind == "service")
    needed = {name for one in labels for name in dependencies_of(one or {})}
    tasks: list[str] = []
    if is_whole or (services and networks):
        known = client.tasks({"label": stack_label(stack)})
        tasks = [task["ID"] for task in known if is_whole or task["ServiceID"] in services]

    def remove_each(steps: Sequence[Step]) -> None:
        for step in steps:
            notify(step.event)
            if step.kind == "network":
                _remove_network(client, step.object_id, timeout_s, poller)
            else:
                _remove(client, step, is_whole=is_whole)

    def remove_together(steps: Sequence[Step]) -> None:
        """Halve what is refused: it is too large, or has an object that needs its own request."""
        if not steps:
            return
        try:
            client.remove_from_stack(stack, _ids_by_kind(steps), prune=not is_whole)
        except (EngineUnreachable, Unavailable, NotFound):
            # Some may be gone, which only these requests accept; or the manager that is asked is
            # older than its leader.
            remove_each(steps)
        except EngineError:
            if len(steps) == 1:
                remove_each(steps)
            else:
                first = sum(step.kind == "service" for step in steps)  # these stay together
                half = first if 0 < first < len(steps) else len(steps) // 2
                remove_together(steps[:half])
                remove_together(steps[half:])
        else:
            for step in steps:
                notify(step.event)

    remove = remove_together if at_once else remove_each
    remove([step for step in removals if step.kind != "network"])
    _wait_for_tasks(client, tasks, timeout_s * (1 + len(needed)), poller)
    remove(networks)


def stop_services(
    client: EngineClient, removals: Iterable[Step], timeout_s: float, poller: Poller
) -> None:
    """Remove services one by one, and wait until their tasks have ended.

    Raises:
        TimedOut: tasks were still there when the time was over.
    """
    for step in removals:
        tasks = [task["ID"] for task in client.tasks({"service": step.object_id})]
        _remove(client, step, is_whole=False)
        _wait_for_tasks(client, tasks, timeout_s, poller)


def _ids_by_kind(steps: Iterable[Step]) -> Json:
    ids: Json = {}
    for step in steps:
        ids.setdefault(f"{step.kind.capitalize()}s", []).append(step.object_id)
    return ids


def _files(client: EngineClient, kind: FileKind, filters: dict[str, str]) -> list[Step]:
    """Return nothing where the server has no such objects yet (404, 501)."""
    try:
        found = client.files(kind, filters)
    except EngineError as error:
        if error.status in (404, 501):
            return []
        raise
    return [Step("remove", kind, item["Spec"]["Name"], {}, item) for item in found]


def _remove(client: EngineClient, step: Step, *, is_whole: bool) -> None:
    with suppress(NotFound):
        if step.kind not in {"secret", "config"}:
            return client.remove_service(step.object_id)
        try:
            client.remove_file(step.kind, step.object_id)
        except EngineError as error:
            if is_whole or "in use" not in str(error):
                raise


def _wait_for_tasks(
    client: EngineClient, tasks: list[str], timeout_s: float, poller: Poller
) -> None:
    parts = [tasks[at : at + _IDS_A_REQUEST] for at in range(0, len(tasks), _IDS_A_REQUEST)]

    def look() -> bool:
        """Ask only until one task is found."""
        while parts and not client.tasks({"id": parts[-1]}):
            parts.pop()
        return not parts

    def late() -> TimedOut:
        left = sum(len(client.tasks({"id": part})) for part in parts)
        return TimedOut(f"{left} tasks are still there after {timeout_s:g} s")

    poller.wait_until(look, late, timeout_s)


def _remove_network(
    client: EngineClient, network_id: str, timeout_s: float, poller: Poller
) -> None:
    refusals: list[EngineError] = []

    def look() -> bool:
        try:
            with suppress(NotFound):
                client.remove_network(network_id)
        except EngineError as error:
            if "in use" not in str(error):
                raise
            refusals.append(error)
            return False
        return True

    poller.wait_until(look, lambda: refusals[-1], timeout_s)
