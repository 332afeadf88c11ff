"""Describes anonymous volumes that hold data as mounts, so that they count as a slot's storage.

No spec names these volumes. A node mounts one where the spec has a volume without a name, or the
image has a VOLUME (`stack.engine_api.anonymous_volumes`). Once a container has written to one,
`cluster.locality.anonymous` records it in the cluster object, its service and its task.
`volume_mounts` adds the mounts from this module to those of the spec.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import Service, TaskSpec
from cluster.model.spec_struct import Labels
from cluster.model.stack import stack_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import AnonymousVolume, NodeVolume
from stack.engine_api.anonymous_volumes import (
    SERVICE_LABEL,
    SLOT_LABEL,
    TARGET_LABEL,
    anonymous_labels,
    anonymous_name,
    is_anonymous,
)
from stack.engine_api.backup_policy import BackupPolicy, defaults_in
from stack.engine_api.host_paths import is_within, normal_path
lazy from cluster.model.tasks.task import Task  # `stack` starts faster without it

_SLOT_NUMBER: Final = re.compile("[1-9][0-9]{0,8}")


def anonymous_mounts(
    service: Service, slot: int = 1, spec: TaskSpec | None = None
) -> tuple[Mount, ...]:
    """Return the mounts of a slot's anonymous volumes, under `spec` or the service's spec."""
    targets = service.anonymous_targets.get(slot, ())
    template = spec or service.spec.task_template
    return _mounts(template, service.spec.name, service.spec.labels, slot, targets)


def anonymous_mounts_of(task: Task) -> tuple[Mount, ...]:
    """Return the mounts of a task's anonymous volumes."""
    targets = task.anonymous_targets
    return _mounts(task.spec, task.service_name, task.service_labels, task.slot, targets)


def with_anonymous(service: Service, recorded: Mapping[str, AnonymousVolume]) -> Service:
    """Return a service with its `anonymous_targets` set from the cluster's `recorded` volumes."""
    targets: dict[int, tuple[str, ...]] = {}
    if service.spec.mode_name == "replicated":
        owner = stack_of(service.spec.labels), service.spec.name
        own = (one for one in recorded.values() if (one.stack, one.service) == owner)
        for volume in sorted(own, key=lambda one: (one.slot, one.target)):
            targets[volume.slot] = (*targets.get(volume.slot, ()), volume.target)
    return replace(service, anonymous_targets=targets)


def as_anonymous(volume: NodeVolume) -> AnonymousVolume | None:
    """Return the service, slot and target of a reported anonymous volume.

    The result is None for other volumes, and for those of tasks without a numbered slot.
    """
    slot = volume.labels.get(SLOT_LABEL, "")
    if not _SLOT_NUMBER.fullmatch(slot) or not is_anonymous(volume.name, volume.labels):
        return None
    return AnonymousVolume(
        stack=stack_of(volume.labels),
        service=volume.labels[SERVICE_LABEL],
        slot=int(slot),
        target=volume.labels.get(TARGET_LABEL, ""),
    )


def _mounts(
    spec: TaskSpec, service: str, service_labels: Labels, slot: int, targets: Sequence[str]
) -> tuple[Mount, ...]:
    """Return a mount for each target at which the spec has not mounted something else since."""
    if not targets:
        return ()
    own = spec.container.mounts
    taken = {normal_path(one.target) for one in own if one.source or one.type != "volume"}
    mounts = []
    for target in targets:
        if normal_path(target) in taken:
            continue
        labels = anonymous_labels(stack_of(service_labels), service, slot, target)
        policy = _policy_at(target, own, defaults_in(service_labels))
        options = VolumeOptions(labels=labels | policy.labels())
        name = anonymous_name(service, slot, target)
        mounts.append(Mount(source=name, target=target, volume_options=options))
    return tuple(mounts)


def _policy_at(target: str, mounts: Sequence[Mount], defaults: BackupPolicy) -> BackupPolicy:
    """Return an anonymous volume's backup policy, combined from those of the other mounts.

    If none has one, it gets the stack's `defaults`. A volume whose target lies within a volume with
    a dump gets no backups, because the dump contains its data.
    """
    wanted = [policy for policy in map(policy_of, mounts) if policy.is_wanted]
    dumped = (normal_path(mount.target) for mount in mounts if policy_of(mount).dump)
    choices = [policy.offsite for policy in map(policy_of, mounts) if policy.offsite is not None]
    offsite = any(choices) if choices else defaults.offsite
    if any(is_within(normal_path(target), one) for one in dumped):
        return BackupPolicy(is_off=True, offsite=False)
    if not wanted:
        return replace(defaults, offsite=offsite)
    return replace(
        wanted[0],
        backups=max(one.backups for one in wanted),
        is_off=all(one.is_off for one in wanted),
        offsite=offsite,
        failover_after_s=max(one.failover_after_s for one in wanted),
        dump=(),
        restore=(),
    )
