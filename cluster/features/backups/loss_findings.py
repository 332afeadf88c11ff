"""Tells the doctor which data the loss of a node would cost, and which data a loss has left behind.

`rules.obstacles` finds what would keep services waiting. That is a warning for a stack whose file
asks for backups, because its user relies on them, and a note for any other stack.

When services go on without a volume, its node *sets it aside*: it keeps the data under another
name. An *owner* is a stack, or a service outside of stacks.
"""

from collections.abc import Iterator, Sequence, Set
from typing import Final

from cluster.features.backups.failover_findings import costs_in
from cluster.features.backups.rules.anonymous import holds_no_data, reported_anonymous
from cluster.features.backups.rules.groups import unrecorded_volumes
from cluster.features.backups.rules.obstacles import (
    Obstacle,
    obstacles,
    owner_name,
    owners_with_backups,
    shown_name,
)
from cluster.features.volumes.asides import kept_until
from cluster.locality.homes import homes_of, left_volumes
from cluster.locality.old_copies import is_old_copy
from cluster.locality.renewal import is_dispensable
from cluster.locality.storage import Storage, storage_map
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.volumes.volume import NodeVolume
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.store.state import ClusterState
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, TARGET_LABEL, is_anonymous
from stack.engine_api.host_paths import normal_path
from stack.engine_api.wording import name_some

MOST_NAMED: Final = 5  # in one finding; the others are counted


def loss_findings(state: ClusterState, needed: Set[str]) -> Iterator[Finding]:
    """Yield what the loss of a node would cost; `needed` are the volumes of services that run."""
    relying = owners_with_backups(state)
    found = obstacles(state)
    for obstacle in found:
        if obstacle.owner in relying:
            yield _of_obstacle(state, "warning", obstacle)
    yield from _without_backups(state, needed, relying)
    yield from _notes(state, [obstacle for obstacle in found if obstacle.owner not in relying])
    yield from _unbound_anonymous(state)


def left_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the data that services have left on a node, while it is away and afterwards.

    That of a failover is left to `failover_findings`.
    """
    left = _left_places(state)
    costs = costs_in(state)
    awaited = {(cost.volume, cost.failover.node_id) for cost in costs if cost.is_awaited}
    anonymous = _anonymous_places(state)
    for node in state.nodes:
        waiting = [
            volume
            for volume in node.volumes or ()
            if (volume.name, node.id) in left and not holds_no_data(volume)
        ]
        if node.status.state == "ready":
            yield from (_not_aside(node, volume) for volume in waiting)
            yield from _aside(state, node, anonymous, {cost.aside for cost in costs})
        elif untold := [volume for volume in waiting if (volume.name, node.id) not in awaited]:
            names = (
                anonymous.get(volume.name) or plain_name(state, volume.name) for volume in untold
            )
            text = (
                "services went on without data that is on this node:"
                f" {name_some(sorted(names), MOST_NAMED)}"
            )
            remedy = "it is set aside when the node is back"
            yield finding("note", "volumes.left", node, text, remedy)


def _without_backups(state: ClusterState, needed: Set[str], warned: Set[str]) -> Iterator[Finding]:
    """Yield the owners that still lack the default backups, except the `warned` ones."""
    by_owner: dict[str, list[str]] = {}
    for name, service in sorted(unrecorded_volumes(state).items()):
        if name in needed and name in homes_of(state) and owner_name(service) not in warned:
            by_owner.setdefault(owner_name(service), []).append(plain_name(state, name))
    for owner, names in by_owner.items():
        text = (
            f"{owner} was deployed before backups were the default, and has none of"
            f" {name_some(names, MOST_NAMED)}"
        )
        remedy = (
            "deploy or update it once with `stack` 0.8.0 or newer, which restarts nothing; write"
            " `backups: 0` in the x-stack of each volume that needs none"
        )
        found = finding("warning", "volumes.no-default", None, text, remedy)
        yield found.about(services=_services_of(state, owner), key=owner)


def _notes(state: ClusterState, found: Sequence[Obstacle]) -> Iterator[Finding]:
    """Yield one note for each kind of obstacle.

    The paths of projects get a note each, because their remedy works on one stack at a time.
    """
    for obstacle in found:
        if obstacle.kind == "project path":
            yield _of_obstacle(state, "note", obstacle)
    headlines = {
        "host path": "bind mounts have no backups, and their services wait if their node is lost",
        "constraints": "services have constraints that only one node meets, and wait if it is lost",
    }
    for kind, headline in headlines.items():
        if of_kind := [obstacle for obstacle in found if obstacle.kind == kind]:
            places = (f"{obstacle.name} on {obstacle.node.shown_name}" for obstacle in of_kind)
            text = f"{headline}: {name_some(dict.fromkeys(places), MOST_NAMED)}"
            yield finding("note", "volumes.bound", None, text, of_kind[0].remedy).about(key=kind)


def _of_obstacle(state: ClusterState, severity: Severity, obstacle: Obstacle) -> Finding:
    key = f"{obstacle.owner} without {obstacle.name}"
    found = finding(severity, "volumes.no-return", obstacle.node, obstacle.text, obstacle.remedy)
    return found.about(services=_services_of(state, obstacle.owner), key=key, cause=obstacle.reason)


def _services_of(state: ClusterState, owner: str) -> tuple[str, ...]:
    return tuple(sorted(one.spec.name for one in state.services if owner_name(one) == owner))


def _unbound_anonymous(state: ClusterState) -> Iterator[Finding]:
    """Yield one note for all services that would move away from their anonymous volumes."""
    storages = storage_map(state)
    places = set[tuple[str, str]]()
    left = _left_places(state)
    for service in state.services:
        if service.spec.is_global:
            continue
        mounts = mounts_of(service.spec.task_template)
        hidden = {normal_path(mount.target) for mount in mounts if mount.source}
        for node, volume in reported_anonymous(state, service):
            target = volume.labels[TARGET_LABEL]
            is_bound = Storage("volume", volume.name) in storages.needs_of(service)
            is_kept = is_bound and not is_dispensable(state, volume.name)
            if not is_kept and target not in hidden and (volume.name, node.id) not in left:
                places.add((service.spec.name, target))
    if places:
        names = name_some((f"{target} of {name}" for name, target in sorted(places)), MOST_NAMED)
        text = (
            f"services would start without their anonymous volumes if their node is lost: {names}"
        )
        remedy = "if the data matters, mount a named volume there"
        yield finding("note", "volumes.anonymous", None, text, remedy)


def _not_aside(node: Node, volume: NodeVolume) -> Finding:
    text = f"volume {volume.name} is used on another node by now, and is not set aside here yet"
    remedy = "stop the containers that use it there, or see the leader's log"
    found = finding("warning", "volumes.not-aside", node, text, remedy)
    return found.about(volumes=[volume.name], cause="in use")


def _aside(
    state: ClusterState, node: Node, anonymous: dict[str, str], told: Set[str]
) -> Iterator[Finding]:
    """Yield a node's volumes that were set aside and are not `told`; anonymous ones together."""
    of_anonymous = []
    for volume in node.volumes or ():
        former = volume.labels.get(ASIDE_LABEL)  # the name that it had before
        if former is None or volume.name in told or is_old_copy(state, volume, node):
            continue
        if until := kept_until(volume.labels):
            text = f"volume {volume.name} keeps what a restore replaced, until {time_text(until)}"
            remedy = f"to free its room now: stack volume rm {volume.name}"
            found = finding("note", "volumes.replaced", node, text, remedy)
            yield found.about(volumes=[volume.name], cause=time_text(until))
            continue
        if former in anonymous:
            of_anonymous.append(f"{anonymous[former]} in {volume.name}")
            continue
        text = (
            f"volume {volume.name} was set aside: it has what {plain_name(state, former)} held on"
            " this node before other data took its place"
        )
        remedy = f"save what you need of it, then: stack volume rm {volume.name}"
        if volume.directory:
            text += f"; its files are still in {volume.directory}"
            remedy = f"`stack volume rm {volume.name}` forgets it, and leaves the files there"
        yield finding("warning", "volumes.aside", node, text, remedy).about(volumes=[volume.name])
    if of_anonymous:
        names = name_some(sorted(of_anonymous), MOST_NAMED)
        text = f"anonymous volumes were set aside when their services left this node: {names}"
        remedy = "save what you need with `stack volume save`, then remove them: stack volume rm"
        yield finding("warning", "volumes.anonymous-aside", node, text, remedy)


def _left_places(state: ClusterState) -> set[tuple[str, NodeId]]:
    """Return the name and node of each volume that is still to be set aside, except old copies."""
    old_copies = {record for home in homes_of(state).values() for record in home.old_copies}
    return {(left.name, node.id) for left, node in left_volumes(state) if left not in old_copies}


def _anonymous_places(state: ClusterState) -> dict[str, str]:
    """Return "/data of shop_db" for each anonymous volume that a node reports, by its name."""
    return {
        volume.name: f"{volume.labels.get(TARGET_LABEL)} of {volume.labels[SERVICE_LABEL]}"
        for node in state.nodes
        for volume in node.volumes or ()
        if is_anonymous(volume.name, volume.labels)
    }


def plain_name(state: ClusterState, volume: str) -> str:
    """Return a volume's name for users, as in "./data (NAME)" if it is a path of a project."""
    storage = Storage("volume", volume)
    shown = shown_name(state, storage)
    return volume if shown == str(storage) else f"{shown} ({volume})"
