"""Validates and stores the off-site destination, and says which volumes go there.

A cluster that was restored from any backup is paused, because it may be a trial beside the real
one, or have older data. When an administrator lets it write again, it begins a new line. A line is
a series of snapshots, and is identified by the time at which it began. A cluster that finds a newer
line at the destination has been replaced, and stops writing.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.default_policy import OFFSITE_EVERY_S
from cluster.features.backups.rules.groups import (
    BackupGroup,
    desired_backups,
    groups_of,
    has_default_policy,
    is_unmade,
)
from cluster.locality.homes import homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import Labels
from cluster.model.stack import is_archived
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import (
    CLUSTER,
    Destination,
    Offsite,
    Saved,
)
from cluster.model.volumes.volume import VolumeHome
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import without_policy

DEFAULT_KEEP: Final = {"last": 3, "hourly": 24, "daily": 7, "weekly": 4, "monthly": 6}
BACKUP_EVERY_NS: Final = 3600 * SECOND_NS
SHORTEST_PASSWORD: Final = 16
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


def last_snapshot_at(state: ClusterState, name: str) -> Timestamp:
    """Return the moment of a volume's newest snapshot, 0 if there is none."""
    return saved_of(state, name).at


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


def needs_relay(state: ClusterState, node: Node) -> bool:
    """Whether a node reaches the destination through the leader, and gets no credentials."""
    known = state.node(node.id)
    is_manager = known is not None and known.role == known.spec.role == "manager"
    return not is_manager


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
    saved = {
        name: replace(last, error="", lacks_room=False) for name, last in setting.saved.items()
    }
    paused = replace(setting, destination=destination, is_paused=True, line=0, saved=saved)
    write_offsite(tx, paused)
    if source is None:
        return
    for name, desired in desired_backups(tx.state).items():
        if desired.policy.offsite:
            # A task may have made the volume since the state was saved, so it is looked for anyway.
            may_create = is_unmade(tx.state, name)
            home = VolumeHome(node_id=NodeId(""), node_name="", is_awaited=True)
            set_home(tx, name, replace(home, may_create=may_create))


def note(tx: Transaction, url: str, name: str, **outcome: Any) -> None:
    """Change members of the `Saved` record of `name`, if the destination is still `url`."""
    setting = offsite_of(tx.state)
    if setting is not None and setting.destination.url == url:
        known = {CLUSTER, name, *homes_of(tx.state), *_of_removed_stacks(tx.state)}
        saved = {other: last for other, last in setting.saved.items() if other in known}
        if "error" in outcome:  # the flag describes the error, so a new one replaces it too
            outcome = {"lacks_room": False, **outcome}
        saved[name] = replace(saved.get(name, Saved()), **outcome)
        write_offsite(tx, replace(setting, saved=saved))


def _of_removed_stacks(state: ClusterState) -> set[str]:
    """Return the volumes of removed stacks that a rollback can bring back.

    Their records are kept, because a rollback that starts a volume empty names its snapshots.
    """
    archived = (revision for revision in state.revisions if is_archived(revision.stack))
    specs = (spec for revision in archived for spec in revision.services)
    return {mount.source for spec in specs for mount in mounts_of(spec.task_template)}


def lacks_room_to_upload(state: ClusterState, name: str) -> bool:
    """Whether off-site runs leave a default volume out, as its node has no room for the copy."""
    return saved_of(state, name).lacks_room and has_default_policy(state, name)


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
            groups.append(_less_often(BackupGroup(members)))
    if unknown := set(names).difference(*(group.names for group in groups)):
        raise NotFound(f"no service has a volume {min(unknown)} with `x-stack: {{offsite: true}}`")
    return groups


def _less_often(group: BackupGroup) -> BackupGroup:
    """Return a group with the interval of its off-site backups."""
    if not group.is_default:
        return group
    every_s = max(group.every_ns // SECOND_NS, OFFSITE_EVERY_S)
    return BackupGroup(
        {
            name: desired._replace(policy=replace(desired.policy, every_s=every_s))
            for name, desired in group.members.items()
        }
    )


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
