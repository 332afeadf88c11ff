"""Says what a failover has cost, and where ``failover_after`` cannot do what it promises; pure.

The writes since the restored backup are still on the lost node, which sets them aside when it is
back. One finding tells of them for as long as they are there, so it causes one alert.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.features.backups.rules.leases import SAFE_MANAGERS
from cluster.features.backups.rules.thinning import DAY_NS
from cluster.features.volumes.asides import replaced_data, undo_command
from cluster.locality.homes import homes_of, left_volumes
from cluster.locality.left_volumes import aside_name
from cluster.locality.twins import twins_in_failover
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.services.cron import time_text
from cluster.model.services.service import ServiceSpec
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.units import Timestamp
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume_failover import Failover
from cluster.store.state import ClusterState
from stack.engine_api.wording import name_some

_MAX_NAMED: Final = 2  # the line of an alert is short


class Cost(NamedTuple):
    """The failover of a volume, whose missing writes are or will be in the volume `aside`.

    That is "" once they are gone. With `is_awaited`, their node has yet to set them aside.
    """

    volume: str
    failover: Failover
    aside: str
    is_awaited: bool


class _Doubt(NamedTuple):
    text: str
    remedy: str


def costs_in(state: ClusterState) -> list[Cost]:
    """Return the last failover of each volume that has had one."""
    homes = homes_of(state).items()
    return [_cost(state, name, home.failover) for name, home in homes if home.failover is not None]


def cost_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield one finding for the volumes of each failover."""
    by_failover: defaultdict[tuple[str, Timestamp], list[Cost]] = defaultdict(list)
    for cost in sorted(costs_in(state), key=lambda cost: cost.volume):
        is_with_node = state.node(cost.failover.node_id) is None and now - cost.failover.at < DAY_NS
        if cost.aside or is_with_node:
            by_failover[cost.failover.node_id, cost.failover.at].append(cost)
    return map(_cost_finding, by_failover.values())


def key_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Yield what a deployment says about the ``failover_after`` of a service."""
    for doubt in _doubts(state, spec):
        yield f"service {spec.name}: {doubt.text}: {doubt.remedy}"


def key_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the same for the doctor, each doubt once."""
    services: defaultdict[_Doubt, list[str]] = defaultdict(list)
    for service in state.services:
        for doubt in _doubts(state, service.spec):
            services[doubt].append(service.spec.name)
    for doubt, names in services.items():
        text = f"{name_some(sorted(names), _MAX_NAMED)}: {doubt.text}"
        found = finding("note", "volumes.failover-doubt", None, text, doubt.remedy)
        yield found.about(services=names)


def _cost(state: ClusterState, name: str, failover: Failover) -> Cost:
    for left, node in left_volumes(state):
        if left.name == name and left.node_id == failover.node_id and node.has_volume(name):
            return Cost(name, failover, left.aside, is_awaited=True)
    earliest = aside_name(name, failover.taken_at)
    kept = [
        aside.name
        for aside in replaced_data(state)
        if aside.former == name and aside.node.shown_name == failover.node_name
        if not aside.until and aside.name >= earliest
    ]
    return Cost(name, failover, max(kept, default=""), is_awaited=False)


def _cost_finding(costs: Sequence[Cost]) -> Finding:
    """Describe a failover; an alert shows the text up to its first semicolon."""
    failover = costs[0].failover
    node = failover.node_name
    since = time_text(min(cost.failover.taken_at for cost in costs))
    names = tuple(cost.volume for cost in costs)
    volumes = name_some(names, _MAX_NAMED)
    text = f"writes from {since} to {time_text(failover.at)} are missing in {volumes}"
    key = f"{failover.node_id} at {failover.at}"
    asides = [cost.aside for cost in costs if cost.aside]
    if not asides:
        text += f" after a failover, and were on {node}; that node was removed"
        remedy = "if its disk can still be read, they are in Docker's volumes there"
        note = finding("note", "volumes.failover", None, text, remedy).about(volumes=names, key=key)
        return replace(note, affects_visitors=True)
    text += f" after a failover, and are on {node}; "
    is_awaited = any(cost.is_awaited for cost in costs)
    text += "it sets them aside when it is back, in " if is_awaited else "they were set aside in "
    remedy = (
        f"to go on with the present data, get what you need from `stack volume save {asides[0]} -o"
        " FILE`, and remove what was set aside only after that; to go back to the former data and"
        f" set aside what was written since: `{undo_command(asides[0])}`"
    )
    if is_awaited:
        remedy = f"bring {node} back, and keep its disk until then; {remedy}"
    text += ", ".join(asides)
    return finding("warning", "volumes.failover", None, text, remedy).about(volumes=names, key=key)


def _doubts(state: ClusterState, spec: ServiceSpec) -> Iterator[_Doubt]:
    volumes = (mount for mount in mounts_of(spec.task_template) if mount.volume_options)
    if not any(policy_of(mount).failover_after_s for mount in volumes):
        return
    if state.nodes.count("manager", "") < SAFE_MANAGERS:
        yield _few_managers(state)
    service = state.service_by_name(spec.name)
    if service is None:
        return
    remedy = "give the volumes of a group that replicates itself `failover_after: never`"
    if members := twins_in_failover(state, service, only_members=True):
        group = ", ".join(sorted({spec.name, *members}))
        if members == [spec.name]:
            group = f"the replicas of {group}"
        yield _Doubt(f"failover_after has no effect, as {group} replicate each other", remedy)
    elif hinted := twins_in_failover(state, service, only_members=False):
        group = ", ".join(sorted({spec.name, *hinted}))
        text = f"a failover puts one member back in time, which breaks {group} if they replicate"
        yield _Doubt(text, remedy)


def _few_managers(state: ClusterState) -> _Doubt:
    text = "with fewer than three managers, failover_after does not help if a manager is lost"
    if len(state.nodes) > state.nodes.count("manager", ""):
        text += ", and then stops the service on a worker too"
    return _Doubt(text, "run three managers, or remove the key")
