"""Recognizes the services that are members of a group which replicates its own data, such as etcd.

The other members expect one to remember what it has confirmed. So it may never start again if a
failover puts it back to a backup. Members have one image, and each has a volume of its own at the
same path. Independent databases look the same, so something has to speak of replication too.
"""

from typing import NamedTuple

from cluster.locality.service_needs import calls
from cluster.locality.twins import speaks_of_replication
from cluster.model.services.container import Mount
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.store.state import ClusterState


class Membership(NamedTuple):
    """The services of the other members, which may be the service itself.

    It `is_certain` if they call each other. Otherwise only one calls, or their settings hint at it.
    """

    peers: tuple[str, ...]
    is_certain: bool


def membership_of(state: ClusterState, spec: ServiceSpec) -> Membership | None:
    """Return the group of a service with ``failover_after``, None if it seems to be in none."""
    mounts = [mount for mount in _volumes(spec) if policy_of(mount).failover_after_s]
    if not mounts:
        return None
    stack = stack_of(spec.labels)
    of_stack = (service.spec for service in state.services.find("stack", stack)) if stack else ()
    twins = [
        other for other in of_stack if other.name != spec.name and _is_twin(spec, other, mounts)
    ]
    has_replicas = spec.is_global or spec.replicas_when_started > 1
    if has_replicas and any("{{" in mount.source for mount in mounts):
        twins.append(spec)
    peers = [other for other in twins if _may_replicate(spec, other) or _may_replicate(other, spec)]
    if not peers:
        return None
    is_certain = any(calls(spec, other) and calls(other, spec) for other in peers if other != spec)
    return Membership(tuple(sorted(other.name for other in peers)), is_certain)


def _volumes(spec: ServiceSpec) -> list[Mount]:
    mounts = mounts_of(spec.task_template)
    return [one for one in mounts if one.type == "volume" and one.source and not one.read_only]


def _is_twin(spec: ServiceSpec, other: ServiceSpec, mounts: list[Mount]) -> bool:
    """Whether another service has the same image, and other data at the path of one of `mounts`."""
    if other.image.partition("@")[0] != spec.image.partition("@")[0]:
        return False
    sources = {mount.target: mount.source for mount in _volumes(other)}
    return any(sources.get(mount.target, mount.source) != mount.source for mount in mounts)


def _may_replicate(spec: ServiceSpec, other: ServiceSpec) -> bool:
    return speaks_of_replication(spec) or (other != spec and calls(spec, other))
