"""Validates and stores the off-site destination, and decides what is backed up and restored.

A cluster that was restored from any backup is paused, because it may be a trial beside the real
one, or have older data. When an administrator lets it write again, it begins a new line. A line is
a series of snapshots, and is identified by the time at which it began. A cluster that finds a newer
line at the destination has been replaced, and stops writing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence, Set
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.groups import (
    BackupGroup,
    by_run,
    desired_backups,
    groups_of,
    is_starting,
    volumes_in,
)
from cluster.features.backups.rules.pauses import delays_retry, last_pause
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import homes_of, set_home
from cluster.locality.paths import path_homes
from cluster.locality.restored import doubt_about, unreported_nodes
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.offsite import (
    CLUSTER,
    FEATURE,
    RELAY_FEATURE,
    Destination,
    Offsite,
    OffsiteSnapshot,
    Saved,
)
from cluster.model.spec_struct import Labels
from cluster.model.stack import is_archived
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeHome
from cluster.model.volume_mounts import mounts_of
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import without_policy

DEFAULT_KEEP: Final = {"last": 3, "hourly": 24, "daily": 7, "weekly": 4, "monthly": 6}
BACKUP_EVERY_NS: Final = 3600 * SECOND_NS
BACKUP_AFTER_CHANGE_NS: Final = 30 * SECOND_NS
RETURN_NS: Final = 15 * SECOND_NS
"""Workers have so long to return to a restored cluster, before it fetches any volume."""

SHORTEST_PASSWORD: Final = 16
RETRY_S: Final = 30.0
LONGEST_RETRY_S: Final = 600.0
NOT_SET: Final = "there is no destination: run `stack backup offsite set`"
PAUSED: Final = (
    "off-site backups are paused, as after a restore: unless another cluster writes there, run"
    " `stack backup offsite resume`"
)

_RULES: Final = (*DEFAULT_KEEP, "yearly")
_HOST: Final = r"(\w[\w.-]*|\[[0-9a-f:]+\])"
_PATH: Final = r"[\w.+=-]+(/[\w.+=-]+)*"
_USER: Final = r"\w[\w.-]*@"
_DIRECTORY: Final = re.compile(rf"/{_PATH}", re.ASCII)
_S3: Final = re.compile(rf"s3:(https?://)?{_HOST}(:\d+)?/{_PATH}", re.ASCII)
_SFTP: Final = re.compile(rf"sftp:({_USER}{_HOST}:|//{_USER}{_HOST}(:\d+)?/)/?{_PATH}", re.ASCII)
_PROXY: Final = re.compile(r"http://(?:[^\s/@]+@)?(?:[\w.-]+|\[[\w:]+\]):\d{1,5}/?")
_OF_S3: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_OF_SFTP: Final = ("SSH_KEY", "SSH_KNOWN_HOSTS")
# The cluster object stores these values, so their sizes are limited.
_MOST_URL_CHARACTERS: Final = 500
_MOST_CHARACTERS: Final = 65_536  # of the password and the credentials together
_MOST_KEPT: Final = 10_000  # snapshots by one rule
_SHOWN_ID_CHARACTERS: Final = 64  # of what a user has typed; no snapshot's ID is longer
_OVERDUE_INTERVALS: Final = 2  # after so many, a backup no longer waits for a task that starts


class ClusterBackup(NamedTuple):
    """The job that backs up the cluster's state and its images."""

    names: tuple[str, ...] = (CLUSTER,)


class Fetch(NamedTuple):
    """The job that brings volumes back to a restored cluster."""

    names: tuple[str, ...]


class Save(NamedTuple):
    """The job that backs up groups of one stack in one run."""

    groups: tuple[BackupGroup, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the volumes."""
        return volumes_in(self.groups)


Job = Save | ClusterBackup | Fetch
"""Work on the repositories of some `names`."""


class Retry(NamedTuple):
    """The wait after a failure, and the monotonic time at which it ends."""

    wait_s: float = 0
    until_s: float = 0

    def after_failure(self, now_s: float) -> Retry:
        """Return the next wait. It doubles, as each attempt pauses a service."""
        wait_s = min(2 * self.wait_s, LONGEST_RETRY_S) if self.wait_s else RETRY_S
        return Retry(wait_s, now_s + wait_s)


def check_destination(destination: Destination, keep: Mapping[str, int]) -> None:
    """Check what an administrator has given; no error shows a value, as it may be a secret.

    Raises:
        InvalidArgument: something is missing or invalid.
    """
    url = destination.url
    password = destination.password
    forms = (_DIRECTORY, _S3, _SFTP)
    if len(url) > _MOST_URL_CHARACTERS or not any(form.fullmatch(url) for form in forms):
        raise InvalidArgument(
            "invalid destination: expected s3:https://HOST/BUCKET[/DIRECTORY],"
            " sftp:USER@HOST:/DIRECTORY, sftp://USER@HOST:PORT//DIRECTORY or /DIRECTORY, without a"
            " password in it"
        )
    if len(password) < SHORTEST_PASSWORD or password != password.strip():
        raise InvalidArgument(
            f"the password needs at least {SHORTEST_PASSWORD} characters, and no leading or"
            " trailing space"
        )
    _check_credentials(destination)
    if not all(rule in _RULES and 0 < count <= _MOST_KEPT for rule, count in keep.items()):
        raise InvalidArgument(f"invalid keep: expected 1 to {_MOST_KEPT} for {', '.join(_RULES)}")


def _check_credentials(destination: Destination) -> None:
    """Check that a destination has the credentials that it needs, and no empty or other one."""
    url = destination.url
    given = destination.credentials
    scheme = url.partition(":")[0]
    needed = {"s3": _OF_S3, "sftp": _OF_SFTP}.get(scheme, ())
    optional = ("AWS_DEFAULT_REGION", "CA_CERT", "PROXY") if scheme == "s3" else ()
    unknown = given.keys() - {*needed, *optional}
    missing = set(needed) - given.keys()
    if unknown or missing or not all(given.values()):
        raise InvalidArgument(f"{url} takes these credentials: {', '.join(needed) or 'none'}")
    if "PROXY" in given and not _PROXY.fullmatch(given["PROXY"]):
        raise InvalidArgument("invalid proxy: expected http://[USER:PASSWORD@]HOST:PORT")
    if len(destination.password) + sum(map(len, given.values())) > _MOST_CHARACTERS:
        raise InvalidArgument(f"the credentials have more than {_MOST_CHARACTERS} characters")


def offsite_of(state: ClusterState) -> Offsite | None:
    """Return the setting, None without one."""
    return state.cluster.offsite if state.cluster is not None else None


def saved_of(state: ClusterState, name: str) -> Saved:
    """Return the record of a volume's newest snapshot; its `at` is 0 if there is none."""
    setting = offsite_of(state)
    return setting.saved.get(name, Saved()) if setting is not None else Saved()


def the_offsite(state: ClusterState, *, writes: bool = False) -> Offsite:
    """Return the setting.

    Raises:
        FailedPrecondition: there is none, or it is paused and the caller `writes`.
    """
    setting = offsite_of(state)
    if setting is None:
        raise FailedPrecondition(NOT_SET)
    if writes and setting.is_paused:
        raise FailedPrecondition(PAUSED)
    return setting


def write_offsite(tx: Transaction, setting: Offsite | None) -> None:
    """Store the setting."""
    assert tx.state.cluster is not None
    tx.update(replace(tx.state.cluster, offsite=setting))


def with_destination(setting: Offsite, destination: Destination) -> Offsite:
    """Return the setting with another destination.

    If the credentials change, `older_nodes` is emptied, so that no worker gets the new ones.
    """
    is_same = destination.credentials == setting.destination.credentials
    return replace(
        setting, destination=destination, older_nodes=setting.older_nodes if is_same else ()
    )


def without_upgraded_nodes(state: ClusterState) -> Offsite | None:
    """Return the setting without the `older_nodes` that have been upgraded or removed.

    These are the nodes that get the credentials, as they cannot use the relay. A setting of an
    earlier release has no such list, and begins with all nodes that cannot.
    """
    if (setting := offsite_of(state)) is None:
        return None
    nodes = state.nodes if setting.older_nodes is None else map(state.node, setting.older_nodes)
    older = (node.id for node in nodes if node and not node.supports(RELAY_FEATURE))
    return replace(setting, older_nodes=tuple(older))


def needs_relay(state: ClusterState, node: Node) -> bool:
    """Whether a node reaches the destination through the leader, and gets no credentials.

    Raises:
        FailedPrecondition: it would have to, and says that it cannot.
    """
    setting = without_upgraded_nodes(state)
    known = state.node(node.id)
    is_manager = known is not None and known.role == known.spec.role == "manager"
    is_older = setting is not None and node.id in (setting.older_nodes or ())
    is_relayed = not is_manager and not is_older
    if not (known or node).supports(RELAY_FEATURE if is_relayed else FEATURE):
        raise FailedPrecondition(
            f"node {node.shown_name} has an older release, which cannot make off-site backups"
            " without the destination's credentials: run `stack cluster upgrade`"
        )
    return is_relayed


def pause(tx: Transaction, *, is_replaced: bool = False) -> None:
    """Stop writing to the destination; the line ends if another cluster has begun one."""
    setting = the_offsite(tx.state)
    write_offsite(tx, replace(setting, is_paused=True, line=0 if is_replaced else setting.line))


def resume(tx: Transaction) -> None:
    """Write to the destination again."""
    setting = the_offsite(tx.state)
    write_offsite(tx, replace(setting, is_paused=False, line=setting.line or tx.now))


def after_restore(tx: Transaction, source: Destination | None) -> None:
    """Pause a restored cluster; if it has come from `source`, its volumes are fetched there."""
    if (setting := offsite_of(tx.state)) is None:
        return
    destination = source or setting.destination
    saved = {name: replace(last, error="") for name, last in setting.saved.items()}
    paused = replace(with_destination(setting, destination), is_paused=True, line=0, saved=saved)
    write_offsite(tx, paused)
    if source is None:
        return
    for name, desired in desired_backups(tx.state).items():
        if desired.policy.offsite:
            set_home(tx, name, VolumeHome(node_id=NodeId(""), node_name="", is_awaited=True))


def note(tx: Transaction, url: str, name: str, **outcome: Any) -> None:
    """Change members of the `Saved` record of `name`, if the destination is still `url`."""
    setting = offsite_of(tx.state)
    if setting is not None and setting.destination.url == url:
        known = {CLUSTER, name, *homes_of(tx.state), *_of_removed_stacks(tx.state)}
        saved = {other: last for other, last in setting.saved.items() if other in known}
        saved[name] = replace(saved.get(name, Saved()), **outcome)
        write_offsite(tx, replace(setting, saved=saved))


def _of_removed_stacks(state: ClusterState) -> set[str]:
    """Return the volumes of removed stacks that a rollback can bring back.

    Their records are kept, because a rollback that starts a volume empty names its snapshots.
    """
    archived = (revision for revision in state.revisions if is_archived(revision.stack))
    specs = (spec for revision in archived for spec in revision.services)
    return {mount.source for spec in specs for mount in mounts_of(spec.task_template)}


def due_jobs(
    state: ClusterState,
    retries: Mapping[str, Retry],
    busy: Set[str],
    now: Timestamp,
    now_s: float,
    saved_places: object = None,
) -> list[Job]:
    """Return the jobs that are to begin; no two have the same name, and none a `busy` one.

    `saved_places` is the result of `places_of` for the state that was saved last, if the leader
    knows it.
    """
    jobs: list[Job] = [*_due_saves(state, retries, busy, now, now_s)]
    expected = (node.status for node in unreported_nodes(state) if not node.status.has_left)
    may_nodes_return = any(0 <= now - status.since < RETURN_NS for status in expected)
    if not may_nodes_return:
        jobs += (Fetch(names) for names in awaited(state))
    if is_backup_due(state, now, saved_places):
        jobs.append(ClusterBackup())
    free = (job for job in jobs if busy.isdisjoint(job.names))
    return [job for job in free if retries.get(job.names[0], Retry()).until_s <= now_s]


def units_of(job: Job) -> list[tuple[str, ...]]:
    """Return the names of a job, divided into those that fail and are retried together."""
    return [group.names for group in job.groups] if isinstance(job, Save) else [job.names]


def _due_saves(
    state: ClusterState, retries: Mapping[str, Retry], busy: Set[str], now: Timestamp, now_s: float
) -> Iterator[Save]:
    """Yield the runs that are due. Groups that have failed are retried apart from the others."""
    due = [group for group in due_groups(state, now) if busy.isdisjoint(group.names)]
    failed = [group for group in due if group.names[0] in retries]
    for peers in by_run(one for one in failed if retries[one.names[0]].until_s <= now_s):
        yield Save(tuple(peers))
    if len(due) == len(failed):
        return
    ready = (one for one in _ready_groups(state, now) if busy.isdisjoint(one.names))
    for peers in by_run(group for group in ready if group.names[0] not in retries):
        if any(group in due for group in peers):
            yield Save(tuple(peers))


def circumstances(state: ClusterState) -> object:
    """Return a value that changes when a job that has failed may work, as with a new node."""
    if (setting := offsite_of(state)) is None:
        return None
    usable = [(n.id, n.spec) for n in state.nodes if n.volumes is not None and n.accepts_tasks]
    return usable, setting.destination, awaited(state)


def places_of(state: ClusterState) -> object:
    """Return a value that changes when data gets a node, is moved or is replaced; None if none."""
    volumes = {(name, home.node_id, home.generation) for name, home in homes_of(state).items()}
    paths = {(home.service, home.path, home.node_id) for home in path_homes(state)}
    return (volumes | paths) or None


def is_backup_due(state: ClusterState, now: Timestamp, saved_places: object = None) -> bool:
    """Whether the off-site backup of the cluster's state must be renewed.

    That is so if it has failed or is old, or if a user has changed something or data has moved
    since.
    """
    setting = offsite_of(state)
    if setting is None or setting.is_paused:
        return False
    last = setting.saved.get(CLUSTER, Saved())
    if last.error or not 0 <= now - last.at < BACKUP_EVERY_NS:
        return True
    is_changed = any(entry.meta.created_at >= last.at for entry in state.audit)
    is_changed |= places_of(state) != saved_places
    return is_changed and now - last.at >= BACKUP_AFTER_CHANGE_NS


def groups_with(state: ClusterState, names: Sequence[str]) -> list[BackupGroup]:
    """Return the groups of volumes that go off-site: all, or those with one of the names.

    Raises:
        NotFound: a name is in none.
    """
    groups = []
    for group in groups_of(state):
        members = {
            name: desired for name, desired in group.members.items() if desired.policy.offsite
        }
        is_asked = not names or any(name in members for name in names)
        if members and is_asked:
            groups.append(BackupGroup(members))
    if unknown := set(names).difference(*(group.names for group in groups)):
        raise NotFound(f"no service has a volume {min(unknown)} with `x-stack: {{offsite: true}}`")
    return groups


def due_groups(state: ClusterState, now: Timestamp) -> Iterator[BackupGroup]:
    """Yield the groups that are to be saved."""
    for group in _ready_groups(state, now):
        saved = [the_offsite(state).saved.get(name, Saved()) for name in group.names]
        if not all(not last.error and 0 <= now - last.at < group.every_ns for last in saved):
            yield group


def _ready_groups(state: ClusterState, now: Timestamp) -> Iterator[BackupGroup]:
    """Yield the groups that could be saved now; those that no task has made yet cannot."""
    setting = offsite_of(state)
    homes = homes_of(state)
    if setting is None or setting.is_paused:
        return
    for group in groups_with(state, ()):
        places = [homes.get(name) for name in group.names]
        nodes = [home.node_id for home in places if home and home.node_id and not home.hold]
        are_all_in_place = len(nodes) == len(places)
        if not are_all_in_place or any(doubt_about(state, name) for name in group.names):
            continue
        saved = [setting.saved.get(name, Saved()) for name in group.names]
        has_failed = any(last.error for last in saved)
        if has_failed and delays_retry(last_pause(state, group), group.every_ns, now):
            continue
        overdue_before = now - _OVERDUE_INTERVALS * group.every_ns
        is_overdue = all(0 < last.at < overdue_before for last in saved)
        if not is_overdue and is_starting(state, group, nodes[0]):
            continue  # a database that is half set up makes no good backup
        if unfinished_volumes(state).isdisjoint(group.names):
            yield group


def awaited(state: ClusterState) -> list[tuple[str, ...]]:
    """Return the volumes that a restored cluster still lacks, by group.

    There are none until some node has reported its volumes.
    """
    lacking = {name for name, home in homes_of(state).items() if home.is_awaited}
    if not lacking or offsite_of(state) is None:
        return []
    if all(node.volumes is None for node in state.nodes.each("state", "ready")):
        return []
    by_group = (
        tuple(name for name in group.names if name in lacking) for group in groups_with(state, ())
    )
    return [names for names in by_group if names]


def labels_of(state: ClusterState, name: str) -> Labels:
    """Return the labels with which a task would create a volume."""
    if anonymous := anonymous_with(state, name).get(name):
        return anonymous.labels
    desired = desired_backups(state).get(name)
    container = desired.service.spec.task_template.container_spec if desired else None
    for mount in container.mounts if container else ():
        if mount.source == name and mount.volume_options is not None:
            return without_policy(mount.volume_options.labels)
    return {}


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
