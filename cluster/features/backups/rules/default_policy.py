"""Gives data without a policy the managers' default, which must never be the cause of an outage.

So its pauses are short and rare, it starts no service in a restore test, and it never fails over.
`groups` adds these volumes to those with a policy of their own.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.locality.caches import is_cache
from cluster.locality.databases import keeps_keys_in
from cluster.locality.homes import homes_of
from cluster.locality.renewal import brings_files
from cluster.locality.storage import Storage, StorageMap, uses_of
from cluster.model.nodes.one_node import is_tied_to_one_node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.volumes.mount_policy import DEFAULT_POLICY, policy_of
from cluster.model.volumes.volume import UNWRITTEN
from cluster.store.previews import is_preview
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import BackupPolicy

PAUSES_IN_INTERVAL: Final = 1000
"""The interval is at least so many times the last pause, so pauses take 0.1 % of the time."""

OFFSITE_EVERY_S: Final = 3600
"""restic reads each changed file whole, which takes over a minute for a database of 5 GB."""

_MINUTE_S: Final = 60
_LONGEST_INTERVAL_S: Final = 24 * 3600


class Undecided(NamedTuple):
    """A volume with one copy in the cluster, of which no mount asks for backups or declines them.

    Attributes:
        service: the first of those that mount it.
        may_go_offsite: no mount says ``offsite: false``.
        is_recorded: the mounts would show a ``backups: 0``; see `Service.has_default_backups`.
        is_of_project: deployments deliver files to it.
    """

    service: Service
    may_go_offsite: bool
    is_recorded: bool
    is_of_project: bool


def undecided_in(services: Iterable[Service], storage: StorageMap) -> dict[str, Undecided]:
    """Return by name the volumes for which no file has decided."""
    mounted: dict[str, list[tuple[Service, BackupPolicy]]] = {}
    for service in services:
        for slot in storage.slots_of(service):
            needed = storage.needs_of_slot(service, slot)
            for use in uses_of(service, slot):
                if use.storage.kind == "volume" and use.storage in needed and not use.is_of_step:
                    mounted.setdefault(use.storage.name, []).append((service, policy_of(use.mount)))
    return {
        name: Undecided(
            service=mounts[0][0],
            may_go_offsite=all(policy.offsite is not False for _, policy in mounts),
            is_recorded=all(service.has_default_backups for service, _ in mounts),
            is_of_project=any(brings_files(service, name) for service, _ in mounts),
        )
        for name, mounts in mounted.items()
        if not any(policy.is_wanted or policy.is_off for _, policy in mounts)
    }


def with_data_to_keep(
    state: ClusterState, storage: StorageMap, undecided: Mapping[str, Undecided]
) -> dict[str, Undecided]:
    """Return those `undecided` volumes that their services would miss after the loss of a node.

    An empty named volume is one, as its service would wait for it. A group with only caches has
    none: it starts empty on another node, and would go back in time unasked if it had backups.
    """
    kept = {
        name: volume
        for name, volume in undecided.items()
        if _is_needed(state, name, volume)
        and not is_preview(state, stack_of(volume.service.spec.labels))
    }

    def has_data_beside_caches(name: str) -> bool:
        volumes = storage.group_of(Storage("volume", name)).volumes
        lasting = (one for one in volumes if one in kept or one not in undecided)
        return not all(is_cache(state, one) for one in lasting)

    return {name: volume for name, volume in kept.items() if has_data_beside_caches(name)}


def default_policies(
    state: ClusterState,
    storage: StorageMap,
    undecided: Mapping[str, Undecided],
    own: Mapping[str, BackupPolicy],
) -> Iterator[tuple[str, BackupPolicy]]:
    """Yield the volumes that get the default, each with its policy; `own` are those of files."""
    if not has_reached(state, "0.8.0"):  # older nodes keep no room free
        return
    kept = with_data_to_keep(state, storage, undecided)
    volumes = {name: volume for name, volume in kept.items() if volume.is_recorded}
    intervals_s = _intervals_s(state, volumes)
    has_destination = state.cluster is not None and state.cluster.offsite is not None
    for name, volume in volumes.items():
        group = storage.group_of(Storage("volume", name))
        policy = replace(
            DEFAULT_POLICY,
            every_s=intervals_s[_run_of(volume)],
            offsite=has_destination and volume.may_go_offsite,
        )
        if beside := [own[one] for one in group.volumes if one in own]:
            if is_tied_to_one_node(group.services):
                continue  # the others' backups may go to any node, which these must not
            policy = _following(policy, beside)
        if policy.is_wanted:
            yield name, policy


def _is_needed(state: ClusterState, name: str, volume: Undecided) -> bool:
    """Whether a volume has more than what its project or its image gives any node."""
    home = homes_of(state).get(name)
    if home is not None and (home.generation or home.origin is not None or home.is_awaited):
        return True
    if state.cluster is not None and name in state.cluster.anonymous_volumes:
        return home is not None and home.content not in UNWRITTEN
    # Redis may write its first file only when a backup asks it to.
    if volume.is_of_project and not keeps_keys_in(volume.service, name):
        return home is not None and home.content not in ("", "given")  # "" until the first report
    return True


def _run_of(volume: Undecided) -> str:
    return stack_of(volume.service.spec.labels) or volume.service.id


def _intervals_s(state: ClusterState, volumes: Mapping[str, Undecided]) -> dict[str, int]:
    """Return the interval of each stack; its volumes have the same, so that they share a moment."""
    intervals_s = dict.fromkeys(map(_run_of, volumes.values()), DEFAULT_POLICY.every_s)
    homes = homes_of(state)
    for name, volume in volumes.items():
        home = homes.get(name)
        pause = home.backup_pause if home is not None else None
        # A pause that has timed out has its own waits, and must not slow the other volumes down.
        if home is None or pause is None or pause.node_id != home.node_id or pause.timeouts:
            continue
        minutes = math.ceil(PAUSES_IN_INTERVAL * pause.length_s / _MINUTE_S)
        interval_s = min(minutes * _MINUTE_S, _LONGEST_INTERVAL_S)
        intervals_s[_run_of(volume)] = max(intervals_s[_run_of(volume)], interval_s)
    return intervals_s


def _following(policy: BackupPolicy, beside: Collection[BackupPolicy]) -> BackupPolicy:
    """Return the policy of a volume that is backed up together with others, whose files decide."""
    quickest = min(beside, key=lambda one: one.every_s)
    return replace(
        policy,
        backups=max(one.backups for one in beside),
        every_s=quickest.every_s,
        keep_days=max(one.keep_days for one in beside),
        verify=quickest.verify,
        verify_at=quickest.verify_at,
    )
