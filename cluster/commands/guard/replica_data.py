"""Finds what a change of a service's replicas would do to its data.

Replicas use one copy of a volume or path. So a second replica of a database would run on the files
of the first, and replicas that have had a copy on each node would lose sight of all but one.
"""

from collections.abc import Iterator
from shlex import quote
from typing import Final, Literal

from cluster.commands.guard.added_writers import database_mounts
from cluster.commands.guard.former_services import FormerServices
from cluster.commands.guard.mounted_data import loss_of, mounted_in
from cluster.commands.guard.service_change import ServiceChange
from cluster.locality.homes import homes_of
from cluster.locality.places import VolumePlaces, is_on_each_node
from cluster.locality.replicas import nodes_with_files, spread_storage
from cluster.locality.storage import Storage, uses_of
from cluster.model.placement import Placement
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.tasks.volume_mounts import has_replicas, may_be_spread
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.losses import Loss
from stack.engine_api.wording import name_some

_MAX_NAMED: Final = 5  # nodes in a text

_Sharing = Literal["all", "those on one node"]


def second_replicas(change: ServiceChange) -> Iterator[Loss]:
    """Yield the files on which a database would run twice, side by side or during an update."""
    for service in change.services:
        spec = service.spec
        if not has_replicas(spec) and not _asks_start_first(spec):
            continue
        former = change.before.service(service.id)
        for mounted in database_mounts(change.state, service):
            reason = _second_by_scaling(change, former, service, mounted.storage)
            reason = reason or _second_by_update(change.state, former, service)
            if reason:
                text = (
                    f"service {spec.name} would run two database servers on the files in"
                    f" {mounted.storage}, which destroys them: {reason}"
                )
                yield loss_of("replica", service, mounted.storage, text)
                break


def unseen_copies(change: ServiceChange) -> Iterator[Loss]:
    """Yield the volumes with files on several nodes, of which a service begins to use only one."""
    state = change.state
    formers = FormerServices(change)
    for service in (one for one in change.services if one.spec.replicas_when_started):
        former = formers.of(service)
        had = {one.storage for one in mounted_in(former)} if former is not None else set()
        for volume in sorted(_with_one_copy(service) - _with_one_copy(former)):
            name = volume.name
            home = homes_of(state).get(name)
            having = [node.shown_name for node in nodes_with_files(state, name)]
            others = sorted(one for one in having if home is None or one != home.node_name)
            if is_on_each_node(state, name):
                continue
            if home is None and len(others) > 1 and (volume in had or has_replicas(service.spec)):
                text = (
                    f"service {service.spec.name} uses only one volume {name}, but"
                    f" {name_some(others, _MAX_NAMED)} each have one with files of its own. Choose"
                    f" one first: `stack volume use {quote(name)} NODE`"
                )
                yield loss_of("data", service, volume, text)
            elif home is not None and others and volume in had:
                text = (
                    f"all tasks of service {service.spec.name} now use volume {name} on"
                    f" {home.node_name}, and no longer see the files in the volumes of that name on"
                    f" {name_some(others, _MAX_NAMED)}. To keep using them, copy them over first:"
                    f" `docker volume inspect {quote(name)}` there shows where they are"
                )
                yield loss_of("data", service, volume, text)


def _second_by_scaling(
    change: ServiceChange, former: Service | None, service: Service, storage: Storage
) -> str:
    """Return the way out if a change lets more replicas get the files of another."""
    sharing = _sharing(change.state, service, storage)
    had = None
    if former and former.spec.replicas_when_started >= service.spec.replicas_when_started:
        had = _sharing(change.before, former, storage)
    if sharing in (None, had):
        return ""
    return "run one replica. Members that replicate each other need {{.Task.Slot}} in its name"


def _sharing(state: ClusterState, service: Service, storage: Storage) -> _Sharing | None:
    """Return which replicas of a service have the same files in some storage; None for none."""
    if not has_replicas(service.spec) or all(one.storage != storage for one in mounted_in(service)):
        return None
    if storage not in spread_storage(state, service):
        return "all"
    most = (service.spec.task_template.placement or Placement()).max_replicas
    return None if most == 1 else "those on one node"


def _second_by_update(state: ClusterState, former: Service | None, service: Service) -> str:
    """Return the way out if a task's replacement would start beside it.

    A volume or path that is not declared to be shared makes an update stop the old task first.
    """
    spec = service.spec
    if not _asks_start_first(spec) or VolumePlaces(state, Timestamp(0)).has_one_writer(service):
        return ""
    had = former.spec if former is not None else ServiceSpec()
    if _asks_start_first(had) and had.task_template == spec.task_template:
        return ""  # no task is replaced
    return "remove `order: start-first`"


def _asks_start_first(spec: ServiceSpec) -> bool:
    policies = (spec.update_config, spec.rollback_config)
    return any(one is not None and one.order == "start-first" for one in policies)


def _with_one_copy(service: Service | None) -> set[Storage]:
    """Return the volumes of which all tasks of a service use the same copy."""
    if service is None or service.spec.is_global:
        return set()
    volumes = (use for use in uses_of(service) if use.is_common and use.storage.kind == "volume")
    return {use.storage for use in volumes if use.is_shared or not may_be_spread(service)}
