"""Decides which off-site snapshots are deleted, by their schedule (`thinning`) or for a user.

A *line* is a series of snapshots. A new one begins when the cluster is restored, or a volume's data
is replaced. The schedule applies to the present line. A line that a restore or a load has given up
stays whole as long as its backups on nodes (`expiry`), and then counts as a part of the present
one. Only a user deletes the snapshots of other lines.
"""

from collections.abc import Collection, Sequence

from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.rules import held_moments
from cluster.features.backups.rules.expiry import kept_until
from cluster.features.backups.rules.groups import by_run, volumes_in
from cluster.features.backups.rules.offsite import groups_with, the_offsite
from cluster.features.backups.rules.offsite_choice import choose
from cluster.features.backups.rules.thinning import thin_out
from cluster.locality.homes import homes_of
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import CLUSTER, OffsiteSnapshot
from cluster.store.state import ClusterState


def unkept_snapshots(
    state: ClusterState,
    name: str,
    found: Sequence[OffsiteSnapshot],
    *,
    line: Timestamp,
    of_peers: Sequence[Collection[int]],
    now: Timestamp,
) -> list[OffsiteSnapshot]:
    """Return those of the `found` snapshots of a volume or of `CLUSTER` that no rule keeps.

    `line` is the present one, and `of_peers` has the times of the snapshots of each `peer_names`.
    """
    present = [snapshot for snapshot in found if snapshot.line == line]
    if not present:
        return []
    former = [one for one in found if one.line != line and _has_expired(state, name, one, now)]
    thinned = former + present
    schedule = {"last": 1, **the_offsite(state).keep}
    own = thin_out({snapshot.at: 1 for snapshot in present}, schedule)
    whole = thin_out({one.at: sum(one.at in at for at in of_peers) for one in thinned}, schedule)
    kept = {at for moments in (*own.values(), *whole.values()) for at in moments}
    if any(len(own[rule]) < count for rule, count in schedule.items()):
        kept.add(min(snapshot.at for snapshot in present))  # so a young history has its full length
    for held_at in held_moments.offsite(state, name):
        kept.add(max((snapshot.at for snapshot in found if snapshot.at <= held_at), default=0))
    return [snapshot for snapshot in thinned if snapshot.at not in kept]


def peer_names(state: ClusterState, name: str) -> list[str]:
    """Return the other volumes that go off-site in the runs of a volume."""
    runs = (volumes_in(peers) for peers in by_run(groups_with(state, ())))
    return [other for names in runs if name in names for other in names if other != name]


def choose_to_delete(
    state: ClusterState, name: str, found: Sequence[OffsiteSnapshot], wanted: Sequence[str]
) -> list[OffsiteSnapshot]:
    """Return the snapshots whose IDs begin with one of `wanted`, or all if it is empty.

    `found` has the snapshots of a volume or of `CLUSTER`, the newest last.

    Raises:
        NotFound: there are none, or an ID is not that of exactly one snapshot.
        FailedPrecondition: a restore of the cluster would need one of them.
    """
    subject = f"volume {name}" if name else "the cluster"
    if not found:
        raise NotFound(f"the destination has no snapshot of {subject}")
    named = {choose({name: found}, beginning)[name] for beginning in wanted}
    chosen = [snapshot for snapshot in found if snapshot in named or not wanted]
    is_in_use = name == CLUSTER or any(name in group.names for group in groups_with(state, ()))
    if is_in_use and found[-1] in chosen:
        raise FailedPrecondition(
            f"{subject} is still backed up off-site, so its newest snapshot must stay",
            "name only older ones with --snapshot",
        )
    return chosen


def _has_expired(state: ClusterState, name: str, snapshot: OffsiteSnapshot, now: Timestamp) -> bool:
    """Whether a snapshot is of data that was given up, and its time of grace is over."""
    home = homes_of(state).get(name)
    cluster_line = the_offsite(state).line
    return any(
        snapshot.line == max(cluster_line, record.generation)
        and 0 < record.generation < snapshot.at + SECOND_NS  # snapshots have whole seconds
        and snapshot.at <= record.given_up_to
        and kept_until(state, name, record) <= now
        for record in (home.replaced if home is not None else ())
    )
