"""Finds the data that a restore from the off-site destination would not bring back."""

from typing import Final, Literal, NamedTuple

from cluster.features.backups.rules.groups import below_dumps, volumes_in
from cluster.features.backups.rules.offsite import groups_with
from cluster.locality.caches import is_cache
from cluster.locality.homes import homes_of
from cluster.locality.storage import StorageGroup, Use, storage_map, uses_of
from cluster.model.stack import stack_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import UNWRITTEN
from cluster.store.previews import preview_of
from cluster.store.state import ClusterState

OFFSITE_ADVICE: Final = (
    "add `offsite: true` to its policy in x-stack, or `offsite: false` if it may be lost"
)

GapKind = Literal["forgotten", "declined", "disposable", "host path"]
"""Why storage has no snapshots. Its services can go on without what is "disposable": files of the
project, or caches where they have no other data."""


class OffsiteGap(NamedTuple):
    """A volume or a path of a host that services use, and that is not backed up off-site."""

    name: str
    stack: str
    kind: GapKind
    has_data: bool = True


def offsite_gaps(state: ClusterState) -> list[OffsiteGap]:
    """Return the storage without snapshots by name; that of previews does not count."""
    saved = groups_with(state, ())
    covered = {
        *volumes_in(saved),
        *below_dumps(state, [name for one in saved for name in one.dumps]),
    }
    gaps = []
    for group in storage_map(state).groups:
        stack = stack_of(group.services[0].spec.labels)
        if preview_of(state, stack) is not None:
            continue
        gaps += [
            OffsiteGap(one.name, stack, "host path") for one in group.storage if one.kind == "path"
        ]
        lacking = (
            name for name in group.volumes if name in homes_of(state) and name not in covered
        )
        gaps += [_gap_of(state, group, name, stack) for name in lacking]
    return sorted(gaps)


def forgotten_warnings(state: ClusterState) -> dict[str, str]:
    """Return by stack a text that names its volumes for which nobody has decided."""
    by_stack: dict[str, list[str]] = {}
    for gap in offsite_gaps(state):
        if gap.kind == "forgotten":
            by_stack.setdefault(gap.stack, []).append(gap.name)
    return {
        stack: f"the data of {', '.join(names)} is not backed up off-site"
        for stack, names in by_stack.items()
    }


def _gap_of(state: ClusterState, group: StorageGroup, name: str, stack: str) -> OffsiteGap:
    homes = homes_of(state)
    storages = storage_map(state)
    slots = ((service, slot) for service in group.services for slot in storages.slots_of(service))
    uses = [
        use
        for service, slot in slots
        for use in uses_of(service, slot)
        if use.storage in group.storage
    ]
    own = [use for use in uses if use.storage.name == name]

    def is_unwritten(use: Use) -> bool:
        home = homes.get(use.storage.name)
        return use.storage.kind == "temporary" or (home is not None and home.content in UNWRITTEN)

    if all(map(is_unwritten, own)):
        return OffsiteGap(name, stack, "disposable", has_data=False)
    written = [use for use in uses if not is_unwritten(use)]
    is_wanted = any(policy_of(use.mount).is_wanted for use in written)
    if not is_wanted and all(is_cache(state, use.storage.name) for use in written):
        return OffsiteGap(name, stack, "disposable")
    policies = [policy_of(use.mount) for use in own]
    is_declined = any(policy.offsite is False or policy.is_off for policy in policies)
    return OffsiteGap(name, stack, "declined" if is_declined else "forgotten")
