"""Collects what a group of tasks requires of a node."""

from msgspec.structs import replace

from cluster.model.ids import NetworkId, ServiceId
from cluster.model.nodes.constraint import Constraint, parse
from cluster.model.placement import Placement, Platform
from cluster.model.services import generic_resources
from cluster.model.services.resources import Resources
from cluster.model.services.service import TaskSpec
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.store.state import ClusterState

Port = tuple[str, int]
"""Protocol and number of a host-mode port."""

SlotId = tuple[ServiceId, int | str]
"""A slot of a service; a task and those it replaces have the same."""

Plugin = tuple[str, str]
"""Type and name of an engine plugin, as ("Volume", "nfs")."""

OWN_NETWORK_DRIVERS = frozenset({"", "overlay"})
"""Drivers that need no engine plugin: `stack-netd` provides these networks."""

NO_RESOURCES = Resources()


class NodeRequirements(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Requirements of the node itself, whatever runs there; many services share them."""

    constraints: tuple[str, ...] = ()
    platforms: tuple[Platform, ...] = ()
    plugins: tuple[Plugin, ...] = ()
    needs_networks: bool = False  # cluster networks
    needs_encryption: bool = False
    is_one_off: bool = False
    needs_disk: bool = True  # False for a task that may run on a node whose disk is nearly full


class Requirements(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What every task of a group requires."""

    service_id: ServiceId
    spec_version: int
    cpu_nano: int = 0
    memory_bytes: int = 0
    limit_bytes: int = 0  # only ranks nodes
    generic: generic_resources.GenericAmounts = generic_resources.NO_GENERIC  # with `devices`
    devices: generic_resources.GenericAmounts = generic_resources.NO_GENERIC  # from device requests
    shared_devices: tuple[str, ...] = ()  # kinds of which the node must have at least one
    ports: tuple[Port, ...] = ()
    node: NodeRequirements = NodeRequirements()
    constraints: tuple[Constraint, ...] = ()
    spread_over: tuple[str, ...] = ()
    max_replicas: int = 0


def requirements_of(task: Task, state: ClusterState) -> Requirements:
    """Return what a task requires; equal for all tasks of a service and spec version.

    Raises:
        InvalidArgument: a constraint cannot be parsed.
    """
    placement = task.spec.placement or Placement()
    reserved = reservations_of(task)
    claims = tuple(generic_resources.claims_of(task.spec))
    found = (state.network(attachment.network_id) for attachment in task.networks)
    networks = [network for network in found if network is not None]
    return Requirements(
        service_id=task.service_id,
        spec_version=task.spec_version,
        cpu_nano=reserved.nano_cpus,
        memory_bytes=reserved.memory_bytes,
        limit_bytes=memory_limit_of(task.spec),
        generic=generic_resources.amounts_of((*reserved.generic_resources, *claims)),
        devices=generic_resources.amounts_of(claims),
        shared_devices=generic_resources.shared_kinds_of(task.spec),
        ports=host_ports(task),
        node=NodeRequirements(
            constraints=placement.constraints,
            platforms=placement.platforms,
            plugins=_plugins(task, state),
            needs_networks=bool(task.networks),
            needs_encryption=any(network.is_encrypted for network in networks),
            is_one_off=task.one_off is not None,
        ),
        constraints=tuple(map(parse, placement.constraints)),
        spread_over=placement.spread_over,
        max_replicas=placement.max_replicas,
    )


def requirements_of_replacement(task: Task, state: ClusterState) -> Requirements:
    """Return what a task's replacement would require; raises as `requirements_of`.

    It gets the service's placement, which may have changed without a restart of the task.
    """
    service = state.service(task.service_id)
    if service is None:
        return requirements_of(task, state)
    spec = replace(task.spec, placement=service.spec.task_template.placement)
    return requirements_of(replace(task, spec=spec), state)


def slot_id_of(task: Task) -> SlotId:
    """Return the task's slot."""
    return (task.service_id, task.place)


def reservations_of(task: Task) -> Resources:
    """Return the task's reservations; limits are not counted."""
    resources = task.spec.resources
    return (resources.reservations if resources else None) or NO_RESOURCES


def memory_limit_of(spec: TaskSpec) -> int:
    """Return the bytes that a task may use: its limit, or else its reservation, or else 0."""
    resources = spec.resources
    if resources is None:
        return 0
    if resources.limits is not None and resources.limits.memory_bytes > 0:
        return resources.limits.memory_bytes
    return resources.reservations.memory_bytes if resources.reservations is not None else 0


def host_ports(task: Task) -> tuple[Port, ...]:
    """Return the host-mode ports of the task."""
    return tuple(
        (p.protocol or "tcp", p.published_port)
        for p in (task.endpoint_spec.ports if task.endpoint_spec else ())
        if p.publish_mode == "host" and p.published_port
    )


def _plugins(task: Task, state: ClusterState) -> tuple[Plugin, ...]:
    """Return the drivers that the engine must have."""
    plugins: list[Plugin] = []
    spec = task.spec
    for mount in mounts_of(spec):
        driver = mount.volume_options.driver_config if mount.volume_options else None
        if mount.type == "volume" and driver is not None and driver.name not in {"", "local"}:
            plugins.append(("Volume", driver.name))
    for attachment in spec.networks:
        network = state.network(NetworkId(attachment.target))
        if network is not None and network.spec.driver not in OWN_NETWORK_DRIVERS:
            plugins.append(("Network", network.spec.driver))
    log_driver = spec.log_driver or task.default_log_driver
    if log_driver is not None and log_driver.name not in {"", "none"}:
        plugins.append(("Log", log_driver.name))
    return tuple(plugins)
