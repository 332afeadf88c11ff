"""Decides when a failover is safe, and when the volume that it left behind is set aside.

A volume with `failover_after` never has two writers. Its containers run on leases (`node.fences`),
which count from the node's request. A lease is granted in a transaction, so by a leader whom a
majority confirms after the request, and not to a node that is down. Every lease was therefore
requested before the log entry that marked the node down. A leader that has seen this log entry
waits on its own monotonic clock for longer than a lease lasts, and a new leader begins that wait
anew. No wall clock counts. `leader.recovery` acts on these decisions.

There are two exceptions (`leases`). A node that is down only for lack of its engine gets leases for
the containers that still run, and each of them begins the wait anew. And a node that has reported
itself as unfenced may have leases that never end, so it gets no failover at all.

A service with only caches has no lease, and waits only for as long as a reboot takes
(`lost_volumes.is_restored_unasked`).

A failover *begins* before it is *due*: the backup is copied and checked at the end of that wait.

A *lease* is the leader's permission to run those containers for a limited time. A volume is *set
aside* by moving its data to a volume with another name.
"""

import math
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final, Literal

from cluster.errors import FailedPrecondition
from cluster.features.backups.restore_steps import FetchImage
from cluster.features.backups.rules.anonymous import holds_no_data
from cluster.features.backups.rules.groups import BackupSet, backup_sets
from cluster.features.backups.rules.lost_volumes import (
    choose_backups,
    is_restored_unasked,
    lost_with,
    stops_after_s,
)
from cluster.features.backups.rules.obstacles import lacking_with
from cluster.features.backups.rules.own_backups import plan_lost
from cluster.features.backups.rules.restore_plan import USUAL_OPTIONS, RestorePlan
from cluster.features.backups.rules.stack_runs import were_together
from cluster.features.volumes.rules import users_on, why_not_on
from cluster.locality.exchanges import exchanges_in, exchanges_on
from cluster.locality.homes import home_node, homes_of
from cluster.locality.renewal import REBOOT_NS
from cluster.locality.restored import doubt_about
from cluster.locality.storage import Storage, storage_map
from cluster.model.ids import NodeId
from cluster.model.images.image_origin import registry_host
from cluster.model.nodes.node import Node
from cluster.model.tasks.hooks import extensions_of, runs_of, step_task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import mounts_of, volumes_of
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import VolumeHome
from cluster.model.volumes.volume_recovery import LeftVolume
from cluster.store.state import ClusterState

ACTION: Final = "backup restore"
"""In the audit log."""

DRIFT: Final = 1.05
MARGIN_S: Final = 5.0
"""The leader waits for a lease times `DRIFT`, as clocks differ, and this long for the kill."""

STAGING_BYTES_PER_S: Final = 100 * 10**6
"""A small server copies and checks a backup at this rate. A failover begins no earlier than that
needs, as the lost node may only be rebooting, and no user can restore the volume meanwhile."""

SeenDown = Mapping[tuple[NodeId, Timestamp], float]
"""For each outage of a node, the monotonic time at which this leader first saw it, or has last
granted a lease in it."""

Fate = Literal["wait", "keep", "set aside", "discard"]
"""What happens to a volume that was left. "discard" sets it aside if its node finds data in it."""


def seen_down(state: ClusterState, before: SeenDown, now_s: float) -> SeenDown:
    """Return the present outages; those that were not known `before` are seen now."""
    down = ((node.id, node.status.since) for node in state.nodes.find("state", "down"))
    return {outage: before.get(outage, now_s) for outage in down}


def volumes_to_begin(state: ClusterState, seen: SeenDown, now_s: float) -> list[str]:
    """Return the volumes for which a task waits, and whose failover may begin."""
    return [name for name in awaited_volumes(state, seen) if may_begin(state, name, seen, now_s)]


def awaited_volumes(state: ClusterState, seen: SeenDown) -> list[str]:
    """Return the volumes for which a task waits, if any volume may be lost."""
    is_any_lost = seen or any(home_node(state, name) is None for name in homes_of(state))
    waiting = state.tasks.find("state", TaskState.PENDING.name) if is_any_lost else ()
    names = {volume.name for task in waiting if task.is_wanted for volume in volumes_of(task)}
    return sorted(names)


def images_to_fetch(state: ClusterState, plan: RestorePlan) -> Iterator[tuple[Node, FetchImage]]:
    """Yield the images of the tasks that wait for a plan's volumes, each with its new node."""
    for task in state.tasks.find("state", TaskState.PENDING.name):
        service = state.service(task.service_id)
        nodes = (plan.targets[one.name] for one in volumes_of(task) if one.name in plan.targets)
        node = next(nodes, None)
        if service is None or not task.is_wanted or node is None:
            continue
        for run in (task, *(step_task(task, number) for number in task.steps)):
            image = run.spec.container.image
            has_login = registry_host(image) == registry_host(task.spec.container.image)
            auth = service.registry_auth if has_login else None
            pull_policy = extensions_of(run.spec).pull_policy
            yield node, FetchImage(image=image, pull_policy=pull_policy, auth=auth)


def may_begin(state: ClusterState, name: str, seen: SeenDown, now_s: float) -> bool:
    """Whether the failover of a volume will be due by the time that its backups are staged."""
    left_s = due_in_s(state, name, seen, now_s)
    if math.isinf(left_s):
        return False
    size_bytes = 0
    for first in due_with(state, name, seen, now_s):
        for volume in lost_with(state, first):
            size_bytes += sum(one.backups[0].size_bytes for one in backup_sets(state, [volume])[:1])
    return left_s <= size_bytes / STAGING_BYTES_PER_S


def due_with(state: ClusterState, name: str, seen: SeenDown, now_s: float) -> list[str]:
    """Return a volume, and one of each group of its stack that fails over at the same time."""
    left_s = due_in_s(state, name, seen, now_s)
    found = [name]
    for peer in were_together(state, name):
        due = (one for one in peer.names if due_in_s(state, one, seen, now_s) == left_s)
        found += islice(due, 1)
    return found


def is_due(state: ClusterState, name: str, seen: SeenDown, now_s: float) -> bool:
    """Whether every lease for a volume has run out, and its containers have ended."""
    return due_in_s(state, name, seen, now_s) == 0


def due_in_s(state: ClusterState, name: str, seen: SeenDown, now_s: float) -> float:
    """Return the time until a failover is due: 0 if it is, and infinity if there will be none."""
    node = home_node(state, name)
    if doubt_about(state, name) or (node is not None and node.status.state != "down"):
        return math.inf
    if node is None:
        is_removed = name in homes_of(state) and not homes_of(state)[name].is_awaited
        return 0.0 if is_removed and is_restored_unasked(state, name) else math.inf
    down_s = now_s - seen.get((node.id, node.status.since), now_s)
    if is_restored_unasked(state, name):
        return max(0.0, REBOOT_NS / SECOND_NS - down_s)
    try:
        lease_s = stops_after_s(state, name)
    except FailedPrecondition:  # the task that waits says why
        return math.inf
    return max(0.0, lease_s * DRIFT + MARGIN_S - down_s) if lease_s else math.inf


def plan_failover(state: ClusterState, name: str, now: Timestamp) -> RestorePlan:
    """Plan to restore a lost volume and its group, where their services can start.

    Raises:
        ClusterError: there is no such backup.
    """
    chosen = choose_backups(state, name, None, now)
    plan = plan_lost(state, name, chosen, USUAL_OPTIONS, now)
    check_target(state, chosen)
    paths = mounted_paths(state, name)
    return plan._replace(parts=[part._replace(paths=paths) for part in plan.parts])


def check_target(state: ClusterState, chosen: BackupSet) -> None:
    """Check that the services of some volumes can start on the node with their backups.

    Raises:
        FailedPrecondition: they cannot start, so a failover would give up the data for nothing.
    """
    target = chosen.node
    reasons = [why_not_on(state, target, chosen.names)]
    reasons += (f"not the data of {storage}" for storage in lacking_with(state, chosen))
    if reason := next(filter(None, reasons), ""):
        raise FailedPrecondition(f"{target.shown_name} has the backup, but {reason}")


def mounted_paths(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return the paths that a node must have to start the services of a volume."""
    found = set()
    for service in storage_map(state).group_of(Storage("volume", name)).services:
        for run in runs_of(service.spec):
            for mount in mounts_of(run.spec.task_template):
                is_template = "{{" in mount.source
                is_created = mount.bind_options and mount.bind_options.create_mountpoint
                if mount.type == "bind" and not is_template and not is_created:
                    found.add(mount.source)
    return tuple(sorted(found))


def fate_of(state: ClusterState, left: LeftVolume, node: Node) -> Fate:
    """Return what happens now to a volume on a node that its services have left."""
    home = homes_of(state).get(left.name)
    if node.status.state != "ready" or (home is not None and home.hold is not None):
        return "wait"
    if any(exchange.volume == left.name for exchange in exchanges_on(state, node)):
        return "wait"  # some of its data may lie beside the volume
    if home is not None and _is_kept(home, left, node):
        return "keep"
    unfinished_on = {one.node_id for one in exchanges_in(state) if one.volume == left.name}
    if home is not None and home.node_id in unfinished_on:
        return "wait"  # the data that replaces it is not in place yet, and may never be
    names = (left.name, left.aside)  # it gets the second name when it is set aside
    there = {volume.name: volume for volume in node.volumes or () if volume.name in names}
    if not there or users_on(state, left.name, node.id):
        return "wait"
    is_begun = left.aside in there
    return "discard" if not is_begun and holds_no_data(there[left.name]) else "set aside"


def _is_kept(home: VolumeHome, left: LeftVolume, node: Node) -> bool:
    """Whether a volume that was to be set aside keeps its name after all."""
    if left not in home.old_copies:
        return node.id in (home.node_id, *home.former_nodes)  # a user has chosen this node since
    # The old copy may have been removed, or a task that has its own data on each node has taken it.
    is_unchanged = node.id in home.former_nodes and node.has_volume(left.name)
    return not (is_unchanged or node.has_volume(left.aside))
