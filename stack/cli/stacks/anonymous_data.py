"""Discards what services keep in anonymous volumes, for ``-V`` and ``stack down -v``.

Nodes keep that data in the named volumes of `stack.engine_api.anonymous_volumes`. A service is
stopped before these are removed, so its former version cannot write to the new ones.
"""

import contextlib
import re
from collections.abc import Callable, Collection, Iterable
from urllib.parse import quote

import click
import msgspec

from stack.deploy.events import AnyEvent, WarningEvent
from stack.deploy.planning.plan import Step, only_restarted
from stack.deploy.planning.stack_reader import read_stack
from stack.deploy.poller import Poller
from stack.deploy.stopping.service_stops import stop_services
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service, Task
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, TARGET_LABEL, is_anonymous
from stack.errors import EngineError, NotFound, StackError
from stack.translate.object_names import scoped
from stack.translate.stack_spec import StackSpec

_MAX_INSPECTED = 10
_ENGINE_GENERATED_NAME = re.compile("[0-9a-f]{64}")

renew_option = click.option(
    "-V",
    "--renew-anon-volumes",
    "renew",
    is_flag=True,
    help="Discard the data in anonymous volumes; services that have some are stopped for that.",
)


def anonymous_volumes(client: EngineClient) -> list[Json]:
    """Return the volumes that keep anonymous data, on all nodes."""
    listed = client.volumes()["Volumes"]
    return [one for one in listed if is_anonymous(one["Name"], one.get("Labels"))]


def has_data(volume: Json) -> bool:
    """Whether a container has written to a listed volume, or may have."""
    return volume.get("Content") not in ("empty", "given")


def described(volume: Json) -> str:
    """Describe a listed volume by its mount point, its service and its node."""
    labels = volume["Labels"]
    return f"{labels[TARGET_LABEL]} of {labels[SERVICE_LABEL]} on {volume['Node']}"


def discard_anonymous(
    client: EngineClient,
    services: Collection[str],
    report: Callable[[str], None],
    poller: Poller,
    timeout_s: float,
) -> None:
    """Stop the named services that have anonymous volumes, and remove the volumes.

    Raises:
        StackError: a volume cannot be removed; if its node is down, nothing was changed.
    """
    found = _of_services(client, services)
    check_reachable(found)
    with_volumes = {one["Labels"][SERVICE_LABEL] for one in found}
    specs = [one["Spec"] for one in client.services() if one["Spec"]["Name"] in with_volumes]
    stop_services(client, specs, lambda _: None, poller, timeout_s, is_interim=True)
    try:
        remove_anonymous(client, _of_services(client, with_volumes), report)
    except StackError as error:
        if specs:
            names = " ".join(one["Name"] for one in specs)
            error.add_note(
                f"left stopped; `stack start {names}` goes on with what was not discarded"
            )
        raise


class Renewal(msgspec.Struct, frozen=True):
    """``-V`` for a deployment of `wanted`; `names` are the services that the user has named."""

    client: EngineClient
    wanted: StackSpec
    names: Collection[str]
    notify: Callable[[AnyEvent], None]
    timeout_s: float

    def accept_losses(self) -> None:
        """Let the client accept what the deployment would hide of the data that is discarded."""
        names = {one["Name"] for one in _of_services(self.client, self._services())}
        consent = self.client.consent
        self.client.consent = consent._replace(names=consent.names | names)

    def announce(self) -> None:
        """Say what `discard` would discard."""
        for one in filter(has_data, _of_services(self.client, self._services())):
            self._warn(f"-V would discard the data in {described(one)}")

    def discard(self, poller: Poller) -> None:
        """Discard the data, under the deployment lock. The deployment starts the services again."""
        discard_anonymous(self.client, self._services(), self._warn, poller, self.timeout_s)

    def _services(self) -> list[str]:
        """Return the full names of the services whose data is discarded.

        These are the services that the user has named, without their dependencies, or else all.
        """
        named = [scoped(self.wanted.name, one) for one in self.names]
        return named or [one["Name"] for one in self.wanted.services]

    def _warn(self, text: str) -> None:
        self.notify(WarningEvent(message=text))


def check_reachable(volumes: Iterable[Json]) -> None:
    """Refuse to begin if some data could not be discarded.

    Raises:
        StackError: a volume with data is on a node that is not ready.
    """
    for one in volumes:
        if has_data(one) and _is_out_of_reach(one):
            raise StackError(
                f"cannot discard the data in {described(one)}, as that node is {one['NodeState']},"
                " so nothing was changed: bring the node back, or remove it from the cluster"
            )


def remove_anonymous(
    client: EngineClient, volumes: Iterable[Json], report: Callable[[str], None]
) -> None:
    """Remove listed volumes whose tasks have stopped.

    Volumes that are listed as empty are removed too, as a last write may not be reported yet.
    """
    for one in volumes:
        if _is_out_of_reach(one) and not has_data(one):
            continue
        with contextlib.suppress(NotFound):  # a node removes unwritten ones by itself
            path = f"/stackyard/volumes/{quote(one['Name'], safe='')}"
            client.request("DELETE", path, {"node": one["NodeID"]})
        if has_data(one):
            report(f"discarded the data in {described(one)}")


def _is_out_of_reach(volume: Json) -> bool:
    """Whether a volume's node is away. A missing one has no state, and is only forgotten."""
    return bool(volume.get("NodeState", "ready") != "ready")


def check_recreated(
    client: EngineClient, wanted: StackSpec, steps: Iterable[Step], *, renew: bool
) -> None:
    """Apply `check_kept` to the unchanged services that a deployment recreates without -V."""
    if renew or not wanted.recreated:
        return
    observed = read_stack(client, wanted)
    names = wanted.recreated.intersection(only_restarted(steps, observed.names))
    check_kept(client, [service for name, service in observed.services.items() if name in names])


def check_kept(client: EngineClient, services: Iterable[Service]) -> None:
    """Refuse to stop a service whose nodes would not keep its anonymous volumes.

    That applies on nodes of 0.7.0 to a service of Docker's own client.

    Raises:
        StackError: a container of such a service has an anonymous volume.
    """
    keeping = {one["Labels"][SERVICE_LABEL] for one in anonymous_volumes(client)}
    for service in services:
        name = service["Spec"]["Name"]
        if name in keeping:
            continue
        if paths := _unkept_paths(client, service["ID"]):
            raise StackError(
                f"{name} would lose its anonymous volume at {', '.join(paths)}, so nothing was"
                " stopped: its node does not keep these;"
                " save the data with 'stack cp', or add -V to discard it"
            )


def _of_services(client: EngineClient, services: Collection[str]) -> list[Json]:
    return [one for one in anonymous_volumes(client) if one["Labels"][SERVICE_LABEL] in services]


def _unkept_paths(client: EngineClient, service_id: str) -> list[str]:
    """Return where a service's containers mount writable volumes that the engine has named.

    The live tasks are inspected, or else the last task that had a container.
    """
    tasks = [one for one in client.tasks({"service": service_id}) if _container_of(one)]
    tasks.sort(key=lambda one: (not has_ended(one), one["CreatedAt"]), reverse=True)
    specs = {str(one["Spec"]) for one in tasks if one is tasks[0] or not has_ended(one)}
    alike = ([one for one in tasks if str(one["Spec"]) == spec] for spec in specs)
    mounts = (one for each in alike for one in _mounts(client, each))
    unnamed = (one for one in mounts if _ENGINE_GENERATED_NAME.fullmatch(one.get("Name", "")))
    return sorted({one["Destination"] for one in unnamed if one["RW"]})


def _mounts(client: EngineClient, tasks: list[Task]) -> list[Json]:
    """Return the mounts of the first container that can be inspected among tasks of one spec.

    The result is empty if none can, as with a deploy token that may not inspect containers.
    """
    for task in tasks[:_MAX_INSPECTED]:
        with contextlib.suppress(EngineError):
            return client.containers.inspect(_container_of(task)).get("Mounts") or []
    return []


def _container_of(task: Task) -> str:
    return str((task["Status"].get("ContainerStatus") or {}).get("ContainerID", ""))
