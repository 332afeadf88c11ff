"""Chooses the off-site snapshots that a restore or its test reads."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from cluster.errors import NotFound
from cluster.model.volumes.offsite import (
    CLUSTER,
    OffsiteSnapshot,
)

_SHOWN_ID_CHARACTERS: Final = 64  # of what a user has typed; no snapshot's ID is longer


def choose_beside(
    found: Mapping[str, Sequence[OffsiteSnapshot]], wanted: str, unfit: Collection[str]
) -> dict[str, OffsiteSnapshot]:
    """Return what `choose` does, but let no `unfit` volume take the others back to its last run.

    Runs leave such a volume out for lack of room. Unless a snapshot is `wanted`, it gets its last.
    """
    whole = {name: own for name, own in found.items() if name not in unfit}
    if not whole or (wanted and next(iter(found)) in unfit):
        return choose(found, wanted)
    chosen = choose(whole, wanted)
    at = next(iter(chosen.values())).at
    for name in (name for name in found if name in unfit):
        if usable := [one for one in found[name] if one.at == at or (one.at < at and not wanted)]:
            chosen[name] = usable[-1]
    return chosen


def choose(
    found: Mapping[str, Sequence[OffsiteSnapshot]], wanted: str
) -> dict[str, OffsiteSnapshot]:
    """Return a snapshot for each name, all of one moment; `found` has them with the newest last.

    `wanted` is the beginning of the ID of a snapshot of the first name. If it is empty, the newest
    moment that all names have is chosen.

    Raises:
        NotFound: there is none.
    """
    first = next(iter(found))
    if lacking := [name or "the cluster" for name in found if not found[name]]:
        hint = "" if first == CLUSTER else ": `stack volume use` begins with an empty one"
        raise NotFound(f"the destination has no snapshot of {lacking[0]}{hint}")
    candidates = [snapshot for snapshot in found[first] if snapshot.id.startswith(wanted)]
    if wanted and len(candidates) != 1:
        shown = wanted[:_SHOWN_ID_CHARACTERS]
        raise NotFound(f"{first or 'the cluster'} has {len(candidates)} snapshots {shown!r}")
    by_time = {name: {snapshot.at: snapshot for snapshot in found[name]} for name in found}
    for candidate in reversed(candidates):
        if all(candidate.at in snapshots for snapshots in by_time.values()):
            chosen = {name: snapshots[candidate.at] for name, snapshots in by_time.items()}
            chosen[first] = candidate  # it may have several snapshots of that moment
            return chosen
    raise NotFound(
        f"the destination has no matching snapshot of {', '.join(found)} together: restore them"
        " one by one, with `stack backup restore --offsite`"
    )
