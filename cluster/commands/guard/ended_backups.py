"""Finds the volumes whose backups or failover a change would end, although no file says so.

The managers compare the specs, because the cause is often one that the client cannot see: it lacks
a file, or it is Docker's client, which ignores ``x-stack``. A volume that the stack no longer uses
needs no backups; `left_data` guards its data. One that gets the default policy in place of its own
loses only what that policy lacks.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from cluster.commands.guard.service_change import ServiceChange
from cluster.locality.homes import homes_of
from cluster.locality.storage import Use, uses_of
from cluster.model.nodes.one_node import is_tied_to_one_node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import mounts_of, slots_of
from cluster.model.volumes.mount_policy import DEFAULT_POLICY, policy_of
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ALL_VOLUMES, BACKUPS_LABEL, BackupPolicy
from stack.engine_api.losses import Loss, names_in_files


class _Mounted(NamedTuple):
    service: Service
    use: Use
    policy: BackupPolicy


class _Ended(NamedTuple):
    """What a volume loses, in words, and the key with which a file says that it is meant."""

    protection: str
    key: str


def ended_backups(change: ServiceChange) -> Iterator[Loss]:
    """Yield each volume that has had backups or a failover, is still in use, and loses them."""
    had = {
        name: mounts
        for name, mounts in _by_volume(change.former_services).items()
        if any(mounted.policy.is_wanted for mounted in mounts) or _has_default(change.before, name)
    }
    staying = (one for one in change.state.services if one.spec.name not in change.leaving)
    has = _by_volume(staying) if had else {}
    for name, old in sorted(had.items()):
        new = has.get(name, [])
        own = [one for one in new if stack_of(one.service.spec.labels) == change.stack]
        is_gone = not change.running_before and name not in homes_of(change.before)
        if not own or is_gone or any(map(_follows_dump, new)):
            continue
        if not any(mounted.policy.is_wanted for mounted in old):
            ended = list(_replaced_default(new))
        elif _gets_default(change.state, new):
            ended = list(_beyond_default(old, own, change.no_failover))
        else:
            ended = list(_unasked(old, new, own, change))
        if ended:
            keys = ", ".join(dict.fromkeys(key for one in ended for key in one.key.split(", ")))
            text = (
                f"volume {name} loses its {' and '.join(one.protection for one in ended)}: deploy"
                " with the file that asks for that, such as compose.stackyard.yaml, or write"
                f" `{keys}` under the volume's `x-stack`"
            )
            yield Loss("backup", name, text, names_in_files(change.stack, name))


def _has_default(state: ClusterState, name: str) -> bool:
    """Whether another node keeps default backups of a volume."""
    home = homes_of(state).get(name)
    if home is None or not home.has_default_backups:
        return False
    return any(node.id != home.node_id for node in state.nodes.find("copy", name))


def _replaced_default(new: Sequence[_Mounted]) -> Iterator[_Ended]:
    """Yield what a volume loses to ``offsite: true`` alone, which is a whole policy of its own."""
    is_decided = any(mounted.policy.backups or mounted.policy.is_off for mounted in new)
    if _is_offsite(new) and not is_decided:
        yield _Ended("default backups on another node", "backups: 1")


def _gets_default(state: ClusterState, mounts: Sequence[_Mounted]) -> bool:
    """Whether the default policy backs up a volume, on the nodes that a policy could use."""
    if any(one.policy.is_wanted or one.policy.is_off or not one.use.is_binding for one in mounts):
        return False
    services = [mounted.service for mounted in mounts]
    is_recorded = all(service.has_default_backups for service in services)
    return is_recorded and has_reached(state, "0.8.0") and not is_tied_to_one_node(services)


def _beyond_default(
    old: Sequence[_Mounted], own: Sequence[_Mounted], no_failover: frozenset[str] | None
) -> Iterator[_Ended]:
    """Yield what the `old` mounts have and the default policy lacks."""
    policies = [mounted.policy for mounted in old if mounted.policy.is_wanted]
    if any(one.dump for one in policies):
        yield _Ended("dumps", "backups: 1")
    elif any(one.backups > DEFAULT_POLICY.backups for one in policies):
        yield _Ended("backups on several nodes", "backups: 1")
    elif any(one.every_s < DEFAULT_POLICY.every_s for one in policies):
        yield _Ended("frequent backups", "backups: 1")
    if _fails_over(old) and not any(_declines(mounted, no_failover) for mounted in own):
        yield _Ended("failover", "backups: 1, failover_after: never")


def _unasked(
    old: Sequence[_Mounted],
    new: Sequence[_Mounted],
    own: Sequence[_Mounted],
    change: ServiceChange,
) -> Iterator[_Ended]:
    """Yield what the `old` mounts have and the `new` ones lack; `own` are those of the stack."""
    declines_failover = any(_declines(mounted, change.no_failover) for mounted in own)
    if _is_on_nodes(old) and not _is_on_nodes(new):
        if any(_turns_off(mounted, change) for mounted in own):
            return  # without another key, that ends all
        yield _Ended("backups on other nodes", "backups: 0")
    elif _fails_over(old) and not _fails_over(new) and not declines_failover:
        yield _Ended("failover", "failover_after: never")
    declines_offsite = any(mounted.policy.offsite is False for mounted in own)
    if _is_offsite(old) and not _is_offsite(new) and not declines_offsite:
        yield _Ended("off-site backups", "offsite: false")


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


def _fails_over(mounts: Sequence[_Mounted]) -> bool:
    return any(mounted.policy.failover_after_s for mounted in mounts)


def _follows_dump(mounted: _Mounted) -> bool:
    """Whether an anonymous volume needs no backups, as the dump of its service has its data."""
    if not mounted.use.is_anonymous or mounted.policy.is_wanted:
        return False
    policies = map(policy_of, mounts_of(mounted.service.spec.task_template))
    return any(policy.is_wanted and policy.dump for policy in policies)


def _turns_off(mounted: _Mounted, change: ServiceChange) -> bool:
    """Whether the user has ended the backups of a volume, or of the named ones beside it."""
    named = mounts_of(mounted.service.spec.task_template) if mounted.use.is_anonymous else ()
    if mounted.policy.is_off or any(policy_of(mount).is_off for mount in named):
        return True
    return change.no_failover is None and _declines(mounted, change.no_backups or None)


def _declines(mounted: _Mounted, sources: frozenset[str] | None) -> bool:
    """Whether the user has ended something for a volume; an anonymous one follows the named ones.

    `sources` is what ``stack`` has read in the files. Other clients have no keys, and write the
    policy's label themselves, so a label that is there is believed.
    """
    mounts = [mounted.use.mount]
    if mounted.use.is_anonymous:
        mounts = list(mounts_of(mounted.service.spec.task_template))
    if sources is None:
        options = (mount.volume_options for mount in mounts)
        return any(BACKUPS_LABEL in (one.labels or ()) for one in options if one is not None)
    return ALL_VOLUMES in sources or any(mount.source in sources for mount in mounts)
