"""Removes a stack, or some of its objects, and waits until the tasks have ended.

The leader removes services, secrets and configs with one request, and the networks with another
when the tasks have left them.  It stops the services of one request in the reverse order of
``depends_on`` by itself.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from stack.deploy.events import ObjectEvent, line_of
from stack.deploy.planning.plan import Step
from stack.deploy.poller import Poller
from stack.deploy.waiting.proxy_delivery import specs_of, wait_for_routes
from stack.engine.client import EngineClient
from stack.engine.payloads import FileKind, Json
from stack.engine_api.docker_phrases import IN_USE
from stack.engine_api.extensions import dependencies_of
from stack.errors import EngineError, NotFound, TimedOut, Unavailable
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
) -> bool:
    """Remove a stack as `Removal` does, and report each object.

    Returns when nothing of it is left: whether there was anything to remove.
    """
    label = {"label": stack_label(stack)}
    steps = [Step("remove", "service", s["Spec"]["Name"], {}, s) for s in client.services(label)]
    if not steps:
        _end_runs(client, label)
    steps += _files(client, "secret", label) + _files(client, "config", label)
    networks = client.networks(label)
    steps += [Step("remove", "network", one["Name"], {}, {"ID": one["Id"]}) for one in networks]
    removal = Removal(client, stack, timeout_s, lambda e: report(line_of(e)), poller, is_whole=True)
    removal.remove(sorted(steps, key=lambda step: step.name))
    return bool(steps)


class Removal:
    """Removes objects of a stack.

    `is_whole` says that the whole stack is removed. Then the tasks are waited for even if no
    network is removed.

    `timeout_s` is the time for the tasks to end. It is granted again for each service that others
    depend on, and for each network to become free.

    Raises:
        TimedOut: tasks were still there when the time was over.
        EngineError: the API refused a removal.
    """

    def __init__(
        self,
        client: EngineClient,
        stack: str,
        timeout_s: float,
        notify: Callable[[ObjectEvent], None],
        poller: Poller,
        *,
        is_whole: bool = False,
    ) -> None:
        self._client = client
        self._stack = stack
        self._timeout_s = timeout_s
        self._notify = notify
        self._poller = poller
        self._is_whole = is_whole

    def remove(self, removals: Iterable[Step]) -> None:
        """Remove services, secrets, configs, and networks once the services' tasks have ended."""
        removals = sorted(removals, key=lambda step: _ORDER.index(step.kind))
        services = {step.object_id for step in removals if step.kind == "service"}
        networks = [step for step in removals if step.kind == "network"]
        labels = (step.current["Spec"].get("Labels") for step in removals if step.kind == "service")
        needed = {name for one in labels for name in dependencies_of(one or {})}
        tasks: list[str] = []
        if self._is_whole or (services and networks):
            known = self._client.tasks({"label": stack_label(self._stack)})
            tasks = [
                task["ID"] for task in known if self._is_whole or task["ServiceID"] in services
            ]
        self._remove_together([step for step in removals if step.kind != "network"])
        self.wait_for_tasks(tasks, self._timeout_s * (1 + len(needed)))
        self._remove_together(networks)
        removed = specs_of(step.current for step in removals if step.kind == "service")
        wait_for_routes(self._client, removed, self._timeout_s, self._poller)

    def _remove_together(self, steps: Sequence[Step]) -> None:
        """Remove objects with one request, or in two parts if the server refuses that.

        A request may be too large, or have an object that needs a request of its own.
        """
        if not steps:
            return
        try:
            self._client.remove_from_stack(
                self._stack, _ids_by_kind(steps), prune=not self._is_whole
            )
        except Unavailable:
            raise  # smaller requests would fare no better
        except NotFound:
            # Some objects may be gone already, which only single requests tolerate.
            self._remove_each(steps)
        except EngineError:
            if len(steps) == 1:
                self._remove_each(steps)
            else:
                half = _split_point(steps)
                self._remove_together(steps[:half])
                self._remove_together(steps[half:])
        else:
            for step in steps:
                self._notify(step.event)

    def _remove_each(self, steps: Sequence[Step]) -> None:
        for step in steps:
            self._notify(step.event)
            if step.kind == "network":
                self._remove_when_free(step)
            else:
                self._client.repeated(partial(self._remove_if_present, step))

    def _remove_when_free(self, step: Step) -> None:
        refusals: list[EngineError] = []

        def look() -> bool:
            try:
                self._remove_if_present(step)
            except EngineError as error:
                if IN_USE not in str(error):
                    raise
                refusals.append(error)
                return False
            return True

        self._poller.wait_until(look, lambda: refusals[-1], self._timeout_s)

    def _remove_if_present(self, step: Step) -> None:
        with suppress(NotFound):
            if step.kind == "service":
                self._client.remove_service(step.object_id)
            elif step.kind == "network":
                self._client.remove_network(step.object_id)
            else:
                self._client.remove_file(step.kind, step.object_id)

    def wait_for_tasks(self, tasks: list[str], timeout_s: float) -> None:
        """Wait until the tasks with these IDs are gone."""
        parts = [tasks[at : at + _IDS_A_REQUEST] for at in range(0, len(tasks), _IDS_A_REQUEST)]

        def look() -> bool:
            """Ask only until one task is found."""
            while parts and not self._client.tasks({"id": parts[-1]}):
                parts.pop()
            return not parts

        def late() -> TimedOut:
            left = sum(len(self._client.tasks({"id": part})) for part in parts)
            return TimedOut(f"{left} tasks are still there after {timeout_s:g} s")

        self._poller.wait_until(look, late, timeout_s)


def _end_runs(client: EngineClient, label: dict[str, str]) -> None:
    """Stop the one-off tasks of a stack that has no services, with which they would end."""
    for task in client.tasks(label):
        if "Name" in task:  # other tasks have none
            with suppress(NotFound):
                client.request("DELETE", f"/stackyard/runs/{task['ID']}")


def _split_point(steps: Sequence[Step]) -> int:
    """Return where to split steps: after the services, which stay together, or else in half."""
    service_count = sum(step.kind == "service" for step in steps)
    return service_count if 0 < service_count < len(steps) else len(steps) // 2


def _ids_by_kind(steps: Iterable[Step]) -> Json:
    ids: Json = {}
    for step in steps:
        ids.setdefault(f"{step.kind.capitalize()}s", []).append(step.object_id)
    return ids


def _files(client: EngineClient, kind: FileKind, filters: dict[str, str]) -> list[Step]:
    """Return the removals of secrets or configs."""
    found = client.files(kind, filters)
    return [Step("remove", kind, item["Spec"]["Name"], {}, item) for item in found]
