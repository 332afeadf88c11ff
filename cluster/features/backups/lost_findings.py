"""Finds lost volumes that services wait for, and those that a recovery has left behind; pure."""

from __future__ import annotations

from collections.abc import Iterator

from cluster.features.backups.rules.groups import backup_sets
from cluster.locality.homes import homes_of, left_volumes
from cluster.model.diagnosis import Finding
from cluster.model.node import Node
from cluster.model.volume_mounts import volumes_of_service
from cluster.model.volume_recovery import ASIDE_LABEL
from cluster.store.state import ClusterState


def volume_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the volumes that services need and miss, and those that recoveries have left."""
    yield from _left_findings(state)
    needed = {
        name
        for service in state.services
        if service.spec.is_global or service.spec.replicas
        for name in volumes_of_service(service)
    }
    for name, home in homes_of(state).items():
        node = state.node(home.node_id)
        if name not in needed or home.may_create:
            continue
        if node is None:
            text = f"volume {name} was on this node, which was removed from the cluster"
        elif node.volumes is not None and all(volume.name != name for volume in node.volumes):
            text = f"volume {name} is missing, and its services wait for it"
        else:
            continue
        way = (
            "backup restore {}"
            if backup_sets(state, [name])
            else "volume load {} -i FILE --node NODE"
        )
        yield Finding(
            severity="error",
            check="volumes",
            node_id=home.node_id,
            node=home.node_name,
            text=text,
            remedy=f"stack {way.format(name)}, or begin empty: stack volume use {name} NODE",
        )


def _left_findings(state: ClusterState) -> Iterator[Finding]:
    left = {(one.name, node.id) for one, node in left_volumes(state)}
    for node in state.nodes:
        for volume in node.volumes or () if node.status.state == "ready" else ():
            name = volume.name
            if (name, node.id) in left:
                text = f"volume {name} was recovered on another node, and is not set aside here yet"
                remedy = "stop the containers that have it there, or see the leader's log"
                yield _warning(node, text, remedy)
            elif former := volume.labels.get(ASIDE_LABEL):
                text = (
                    f"volume {name} was set aside: it has what {former} had here after its backup"
                )
                remedy = f"save what you need of it, then: stack volume rm {name}"
                yield _warning(node, text, remedy)


def _warning(node: Node, text: str, remedy: str) -> Finding:
    name = node.shown_name
    return Finding(
        severity="warning", check="volumes", node_id=node.id, node=name, text=text, remedy=remedy
    )
