"""Prepares the start of a service in a restore test, and judges its result.

`leader.restore_tests`, `leader.offsite_tests` and `rehearsal` use this. A *group* is the volumes
that tasks need on one node, and a *set* is their backups on one node.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.features.backups.rules.groups import BackupGroup, BackupSet
from cluster.features.backups.rules.offsite import the_offsite
from cluster.features.volumes.paths import next_task
from cluster.locality.host_names import naming_of
from cluster.locality.places import suits
from cluster.locality.service_needs import ALL_KINDS, needed_services
from cluster.locality.storage import storage_map
from cluster.model.ids import ConfigId, SecretId
from cluster.model.messages.restore_test import RestoreTestOrder, RestoreTestResult
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service, TaskSpec
from cluster.model.tasks.anonymous_volumes import anonymous_mounts
from cluster.model.tasks.volume_mounts import volumes_of_slot
from cluster.model.volumes.offsite import OffsiteSnapshot, Saved
from cluster.model.volumes.volume import RestoreTest, VolumeBackup
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import normal_path

_NO_CHECK: Final = "it has no health check: it ran without failing, but may not have read its data"
_OFFSITE: Final = "(off-site)"  # in place of the name of a backup's source, which no node can have


def fetched_set(
    state: ClusterState, node: Node, chosen: Mapping[str, OffsiteSnapshot], transfer_id: str
) -> BackupSet:
    """Describe off-site snapshots that a transfer fetches to a node as backups there."""
    saved = the_offsite(state).saved
    backups = tuple(
        VolumeBackup(
            volume=name,
            id=transfer_id,
            source=_OFFSITE,
            size_bytes=saved.get(name, Saved()).size_bytes,
            is_dump=snapshot.is_dump,
        )
        for name, snapshot in chosen.items()
    )
    return BackupSet(node, max(snapshot.at for snapshot in chosen.values()), backups)


def judge_start(
    state: ClusterState, service: Service, tested: BackupSet, result: RestoreTestResult
) -> RestoreTest:
    """Return what the start of a service on a clone says about its backups.

    A test has no network. So it says nothing if a service that needs others is not healthy there.
    """
    name = service.spec.name
    needed = needed_services(state, service, ALL_KINDS) if result.is_unready else []
    if needed:
        others = ", ".join(other.spec.name for other in needed)
        note = f"{name} was not tested further, as it does not work without {others}"
        return RestoreTest(reached="checksums", note=note, taken_at=tested.taken_at)
    if result.error or result.reached == "nothing":
        error = f"{name} on a clone of the backup on {tested.node.shown_name}: {result.error}"
        if result.is_unready:
            error += (
                " (a test has no network: if the service needs another one, name that in"
                " depends_on, or give the volume `verify: false`)"
            )
        return RestoreTest(error=error)
    note = ""
    if all(backup.is_empty for backup in tested.backups):
        note = "the backup is empty"
    elif result.reached == "started":
        note = f"{name}: {_NO_CHECK}"
    return RestoreTest(reached=result.reached, note=note, taken_at=tested.taken_at)


def first_fitting(sets: Sequence[BackupSet], spec: TaskSpec) -> BackupSet | None:
    """Return the first backups whose node may run a task with this spec."""
    for backups in sets:
        node = backups.node
        if node.accepts_tasks and suits(spec, node):
            return backups
    return None


def tested_slots(state: ClusterState, group: BackupGroup) -> Iterator[tuple[Service, int]]:
    """Yield a slot of a service for each volume of a group, none twice."""
    seen = set()
    for name, desired in group.members.items():
        service = desired.service
        slot = _slot_with(state, service, name)
        if slot is None:
            raise Unavailable(f"service {service.spec.name} has changed meanwhile")
        if (service.id, slot) not in seen:
            seen.add((service.id, slot))
            yield service, slot


def _slot_with(state: ClusterState, service: Service, name: str) -> int | None:
    """Return the first slot of a service that mounts a volume."""
    for slot in storage_map(state).slots_of(service):
        if any(volume.name == name for volume in volumes_of_slot(service, slot)):
            return slot
    return None


def _with_anonymous(service: Service, slot: int, spec: TaskSpec) -> TaskSpec:
    """Return a spec that mounts a slot's anonymous volumes by name, so that they get clones."""
    named = {normal_path(mount.target): mount for mount in anonymous_mounts(service, slot)}
    others = (mount for mount in spec.container.mounts if normal_path(mount.target) not in named)
    container = replace(spec.container, mounts=(*others, *named.values()))
    return replace(spec, container_spec=container)


def order_for(
    state: ClusterState,
    group: BackupGroup,
    chosen: BackupSet,
    service: Service,
    slot: int,
    task_id: str,
) -> RestoreTestOrder:
    """Return all that a node needs to start a slot of a service on clones of `chosen`."""
    container = service.spec.task_template.container
    secrets = [state.secrets.get(SecretId(used.secret_id)) for used in container.secrets]
    configs = [state.configs.get(ConfigId(used.config_id)) for used in container.configs]
    if not all((*secrets, *configs)):
        raise Unavailable(f"service {service.spec.name} has changed meanwhile")
    mounted = {volume.name for volume in volumes_of_slot(service, slot)}
    task = next_task(service, slot, task_id)
    spec = _with_anonymous(service, slot, task.spec)
    naming = naming_of(state, task)
    return RestoreTestOrder(
        task=replace(task, spec=spec, anonymous_targets=(), node_id=chosen.node.id, naming=naming),
        generations={
            backup.volume: backup.generation
            for backup in chosen.backups
            if backup.volume in mounted
        },
        taken_at=chosen.taken_at,
        restore={
            name: desired.policy.restore
            for name, desired in group.members.items()
            if name in mounted
        },
        secrets={secret.id: secret.spec for secret in secrets if secret},
        configs={config.id: config.spec for config in configs if config},
        auth=service.registry_auth,
        may_recover=not needed_services(state, service, ALL_KINDS),  # a test has no network
        fetched=tuple(
            one for one in chosen.backups if one.volume in mounted and one.source == _OFFSITE
        ),
    )
