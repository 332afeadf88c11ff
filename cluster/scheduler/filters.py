"""Excludes nodes on which a task cannot run, and explains why.

`Pipeline` applies the filters that matter for a group of tasks. Their texts are Docker Swarm's
where it has the filter, as clients show them and people search for them. Cluster volumes are not
supported yet.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.nodes.node import NETWORK_PLUGIN
from cluster.model.placement import Platform
from cluster.model.services.generic_resources import NO_GENERIC, GenericPool, amounts_of
from cluster.model.services.resources import GenericResource
from cluster.model.tasks.task import ONE_OFF, Task, TaskError
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.requirements import Requirements, SlotId, reservations_of, slot_id_of
from stack.engine_api.docker_phrases import (
    HOST_PORT_IN_USE,
    NO_RESOURCES,
    NO_SUITABLE_NODE,
    NODES_UNAVAILABLE,
    UNMET_CONSTRAINTS,
)
from stack.engine_api.task_reasons import UnplacedReason
from stack.engine_api.wording import counted

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}

_REASONS: dict[str, UnplacedReason] = {
    "disk": "disks-full",
    "resources": "no-resources",
    "host ports": "host-port-in-use",
    "ready": "nodes-unavailable",
    "constraints": "unmet-constraints",
}
"""The first of these filters that has refused a node gives the task its reason."""


class Allowance:
    """The resources of the tasks that a new task replaces. It may use them, as they end first."""

    def __init__(self, slot: SlotId | None = None, replaced: Iterable[Task] = ()) -> None:
        """Allow what `replaced`, the unfinished tasks of `slot` on a node, hold there."""
        self.slot = slot
        self.cpu_nano = 0
        self.memory_bytes = 0
        held: list[GenericResource] = []
        for task in replaced:
            reserved = reservations_of(task)
            self.cpu_nano += reserved.nano_cpus
            self.memory_bytes += reserved.memory_bytes
            held += task.assigned_generic_resources or reserved.generic_resources
        self.generic = GenericPool(held) if held else None


NO_ALLOWANCE = Allowance()


def allowance_on(node_id: NodeId, task: Task, replaced: Iterable[Task]) -> Allowance:
    """Return the allowance of `task` on a node, given the tasks it replaces."""
    there = [f for f in replaced if f.node_id == node_id]
    return Allowance(slot_id_of(task), there) if there else NO_ALLOWANCE


Condition = Callable[[NodeLoad, Requirements, Allowance], bool]


class Filter(NamedTuple):
    """A condition that a node must meet; the docstring of `accepts` says it in the documents."""

    name: str
    applies: Callable[[Requirements], object]
    """Whether the filter can refuse a node for some requirements."""
    accepts: Condition
    """Whether one more task of the group may run on the node."""
    refusal: str
    """The reason, with `{}` for the number of refused nodes."""
    is_static: bool
    """Whether the result depends on the node alone, and not on the tasks that run there."""


FILTERS: list[Filter] = []
"""In the order of their definitions: the first filter that refuses a node gives the reason."""


def _filter(
    name: str, applies: Callable[[Requirements], object], refusal: str, *, is_static: bool = True
) -> Callable[[Condition], None]:
    """Return a decorator that adds a condition to `FILTERS`; `Filter` explains the arguments."""

    def register(accepts: Condition) -> None:
        FILTERS.append(Filter(name, applies, accepts, refusal, is_static))

    return register


@_filter("ready", lambda _: True, f"{{}} {NODES_UNAVAILABLE}")
def _is_ready(load: NodeLoad, _: Requirements, __: Allowance) -> bool:
    """The node is ready and active."""
    return load.is_ready


@_filter(  # before "resources", whose reason is less specific
    "devices",
    lambda r: r.devices or r.shared_devices,
    "requested devices not available on {}",
    is_static=False,
)
def _has_devices(load: NodeLoad, requirements: Requirements, allowance: Allowance) -> bool:
    """The devices of `gpus` and `reservations.devices` are free."""
    if requirements.shared_devices:
        description = load.node.description
        present = amounts_of(description.resources.generic_resources) if description else NO_GENERIC
        if not set(requirements.shared_devices) <= {*present.numbers, *present.names}:
            return False
    return load.generic.covers(requirements.devices, allowance.generic)


@_filter(
    "resources",
    lambda r: r.cpu_nano or r.memory_bytes or r.generic,
    f"{NO_RESOURCES} on {{}}",
    is_static=False,
)
def _has_resources(load: NodeLoad, requirements: Requirements, allowance: Allowance) -> bool:
    """The reservations fit."""
    cpu_nano = requirements.cpu_nano
    memory_bytes = requirements.memory_bytes
    if cpu_nano and cpu_nano > load.cpu_nano + allowance.cpu_nano:
        return False
    if memory_bytes and memory_bytes > load.memory_bytes + allowance.memory_bytes:
        return False
    return not requirements.generic or load.generic.covers(requirements.generic, allowance.generic)


@_filter("plugins", lambda r: r.node.plugins, "missing plugin on {}")
def _has_plugins(load: NodeLoad, requirements: Requirements, _: Allowance) -> bool:
    """The engine has the named drivers of volumes, networks and logs."""
    description = load.node.description
    if description is None:
        return False
    installed = {(plugin.type, plugin.name) for plugin in description.engine.plugins}
    lists_log_drivers = any(kind == "Log" for kind, _ in installed)
    for kind, name in requirements.node.plugins:
        # As in Docker Swarm, an engine that does not list log drivers is assumed to have any.
        is_assumed = kind == "Log" and not lists_log_drivers
        is_installed = (kind, name) in installed or (kind, f"{name}:latest") in installed
        if not (is_installed or is_assumed):
            return False
    return True


@_filter("networks", lambda r: r.node.needs_networks, "stack-netd does not run on {}")
def _has_networks(load: NodeLoad, _: Requirements, __: Allowance) -> bool:
    """The node can join the task to cluster networks."""
    description = load.node.description
    return description is not None and NETWORK_PLUGIN in description.engine.plugins


@_filter(
    "encryption",
    lambda r: r.node.needs_encryption,
    "encrypted networks need the kernel module wireguard or wireguard-go, missing on {}",
)
def _encrypts(load: NodeLoad, _: Requirements, __: Allowance) -> bool:
    """The node can join encrypted networks."""
    return load.node.encrypts


@_filter("one-off", lambda r: r.node.is_one_off, "stackd forbids exec on {}")
def _takes_one_offs(load: NodeLoad, _: Requirements, __: Allowance) -> bool:
    """The node lets `stack run` attach to the container."""
    return load.node.offers(ONE_OFF)


@_filter("constraints", lambda r: r.constraints, f"{UNMET_CONSTRAINTS} on {{}}")
def _meets_constraints(load: NodeLoad, requirements: Requirements, _: Allowance) -> bool:
    """The node meets the placement constraints."""
    return all(constraint.matches(load.node) for constraint in requirements.constraints)


@_filter("platform", lambda r: r.node.platforms, "unsupported platform on {}")
def _has_platform(load: NodeLoad, requirements: Requirements, _: Allowance) -> bool:
    """The image supports the node's operating system and architecture."""
    description = load.node.description
    return description is not None and any(
        _fits(wanted, description.platform) for wanted in requirements.node.platforms
    )


@_filter("host ports", lambda r: r.ports, f"{HOST_PORT_IN_USE} on {{}}", is_static=False)
def _has_host_ports(load: NodeLoad, requirements: Requirements, allowance: Allowance) -> bool:
    """The host-mode ports are free."""
    for port in requirements.ports:
        users = load.ports.get(port)
        if users and users != {allowance.slot}:
            return False
    return True


@_filter(  # the typo is Docker Swarm's
    "max replicas", lambda r: r.max_replicas, "max replicas per node limit exceed", is_static=False
)
def _is_below_maximum(load: NodeLoad, requirements: Requirements, _: Allowance) -> bool:
    """The service is below its maximum on the node."""
    return load.tasks_of_service.get(requirements.service_id, 0) < requirements.max_replicas


@_filter("disk", lambda r: r.node.needs_disk, "disk nearly full on {}")
def _has_disk(load: NodeLoad, _: Requirements, __: Allowance) -> bool:
    """No disk of the node is nearly full, or the task belongs there."""
    return not load.node.full_disks


class Pipeline:
    """The filters that apply to one group of tasks."""

    def __init__(self, requirements: Requirements) -> None:
        """Select the filters for some requirements."""
        self.requirements = requirements
        self._filters = [f for f in FILTERS if f.applies(requirements)]
        self._dynamic = [f.accepts for f in self._filters if not f.is_static]

    @cached_property
    def at_home(self) -> Pipeline:
        """The filters for a task that belongs on a node, even if its disk is nearly full.

        The node itself refuses an image that does not fit.
        """
        node = replace(self.requirements.node, needs_disk=False)
        return Pipeline(replace(self.requirements, node=node))

    def accepts(self, load: NodeLoad, allowance: Allowance = NO_ALLOWANCE) -> bool:
        """Whether one more task of the group may run on the node."""
        return self.is_eligible(load) and self.has_room(load, allowance)

    def is_eligible(self, load: NodeLoad) -> bool:
        """Whether the node passes the static filters, whose result holds for the whole pass."""
        return all(
            rule.accepts(load, self.requirements, NO_ALLOWANCE)
            for rule in self._filters
            if rule.is_static
        )

    def has_room(self, load: NodeLoad, allowance: Allowance = NO_ALLOWANCE) -> bool:
        """Whether an eligible node passes the other filters."""
        for accepts in self._dynamic:  # noqa: SIM110 - the hottest loop of the scheduler: a generator would be slower
            if not accepts(load, self.requirements, allowance):
                return False
        return True

    def explain(self, loads: Iterable[NodeLoad], remark: str = "") -> TaskError:
        """Return why all the nodes were refused: the most frequent reason first, `remark` last."""
        refusals = dict.fromkeys(self._filters, 0)
        for load in loads:
            for rule in self._filters:
                if not rule.accepts(load, self.requirements, NO_ALLOWANCE):
                    refusals[rule] += 1
                    break
        texts = {
            rule.name: rule.refusal.format(counted(count, "node"))
            for rule, count in Counter(refusals).most_common()
            if count
        }
        reasons = [reason for name, reason in _REASONS.items() if name in texts]
        reason: UnplacedReason = reasons[0] if reasons else "no-node"
        return unplaced(reason, "; ".join(filter(None, (*texts.values(), remark))))


def unplaced(reason: UnplacedReason, why: str) -> TaskError:
    """Return the error of a task for which there is no node."""
    return TaskError(reason, f"{NO_SUITABLE_NODE} ({why})" if why else NO_SUITABLE_NODE, why)


def _fits(wanted: Platform, actual: Platform) -> bool:
    has_os = wanted.os.lower() in ("", actual.os.lower())
    return has_os and _architecture(wanted) in ("", _architecture(actual))


def _architecture(platform: Platform) -> str:
    name = platform.architecture.lower()
    return _ARCHITECTURES.get(name, name)
