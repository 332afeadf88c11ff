"""Finds the volumes whose backups a change of services ends, and whether the user has meant that.

`cluster.commands.removal_warnings` returns the warnings. The managers compare the specs, because
the cause is often one that the client cannot see: it lacks a file, for example.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from cluster.locality.storage import Use, uses_of
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import mounts_of, slots_of
from cluster.model.volumes.mount_policy import policy_of
from stack.engine_api.backup_policy import ALL_VOLUMES, DEFAULTS_LABEL, BackupPolicy

Declined = Collection[str] | None
"""The sources of the mounts for which the files say ``backups: 0``; None if that is not known."""


class EndedBackups(NamedTuple):
    """A volume that loses its backups on nodes, its off-site backups, or both.

    `missing_keys` has what the files would say if that were meant. It is empty if they do say so,
    or if the volume is no longer in use.
    """

    volume: str
    kind: str  # in words
    is_in_use: bool
    missing_keys: tuple[str, ...]


class _Mounted(NamedTuple):
    service: Service
    use: Use
    policy: BackupPolicy


def ended_backups(
    former: Iterable[Service], staying: Iterable[Service], declined: Declined
) -> Iterator[EndedBackups]:
    """Yield the backups that the `former` services have asked for, and no `staying` one does."""
    had = {
        name: mounts
        for name, mounts in _by_volume(former).items()
        if any(mounted.policy.is_wanted for mounted in mounts)
    }
    has = _by_volume(staying) if had else {}
    for name, old in sorted(had.items()):
        new = has.get(name, [])
        ends_on_nodes = _is_on_nodes(old) and not _is_on_nodes(new)
        ends_offsite = _is_offsite(old) and not _is_offsite(new)
        if not (ends_on_nodes or ends_offsite) or any(map(_follows_dump, new)):
            continue
        stack = stack_of(old[0].service.spec.labels)
        own = [mounted for mounted in new if stack_of(mounted.service.spec.labels) == stack]
        missing = []
        is_declined = any(_says_none(one, old, declined) for one in own)
        if own and not (ends_on_nodes and is_declined):
            if ends_on_nodes:
                missing.append("backups: 0")
            if ends_offsite and not any(mounted.policy.offsite is False for mounted in own):
                missing.append("offsite: false")
        yield EndedBackups(name, _ended_kind(new), bool(own), tuple(missing))


def _by_volume(services: Iterable[Service]) -> dict[str, list[_Mounted]]:
    mounts: dict[str, list[_Mounted]] = {}
    for service in services:
        uses = (use for slot in slots_of(service) for use in uses_of(service, slot))
        for use in uses:
            if use.storage.kind == "volume" and not use.is_of_step:
                mounted = _Mounted(service, use, policy_of(use.mount))
                mounts.setdefault(use.storage.name, []).append(mounted)
    return mounts


def _is_on_nodes(mounts: Sequence[_Mounted]) -> bool:
    return any(mounted.policy.backups for mounted in mounts)


def _is_offsite(mounts: Sequence[_Mounted]) -> bool:
    return any(mounted.policy.offsite for mounted in mounts)


def _ended_kind(remaining: Sequence[_Mounted]) -> str:
    if _is_on_nodes(remaining):
        return "off-site backups"
    return "backups on nodes" if _is_offsite(remaining) else "backups"


def _follows_dump(mounted: _Mounted) -> bool:
    """Whether an anonymous volume needs no backups, as the dump of its service has its data."""
    if not mounted.use.is_anonymous or mounted.policy.is_wanted:
        return False
    policies = map(policy_of, mounts_of(mounted.service.spec.task_template))
    return any(policy.is_wanted and policy.dump for policy in policies)


def _says_none(mounted: _Mounted, former: Sequence[_Mounted], declined: Declined) -> bool:
    """Whether the files say ``backups: 0`` for a volume; an anonymous one follows the named ones.

    Other tools than ``stack`` need not tell, and their ``backups: 0`` must work. So they are
    believed, unless the stack's block has gone and the volume has no keys of its own: that is what
    a client sends which has not read the block.
    """
    spec = mounted.service.spec
    if declined is None:
        had_block = any(DEFAULTS_LABEL in one.service.spec.labels for one in former)
        has_lost_block = had_block and DEFAULTS_LABEL not in spec.labels
        return not has_lost_block or mounted.policy.offsite is not None
    mounts = mounts_of(spec.task_template) if mounted.use.is_anonymous else (mounted.use.mount,)
    return ALL_VOLUMES in declined or any(mount.source in declined for mount in mounts)
