"""Lists what has been added to the stored objects since format 4, and finds it in an object.

`transaction` looks at every object that is written, so no log entry holds a member that is newer
than the entry's format (`formats`). A test fails for a member or kind of object that is neither of
format 4 nor listed here.
"""

import functools
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple, get_args

import msgspec

from cluster.store.change import StoredObject


class Addition(NamedTuple):
    """The format that has added something, and what errors call the feature that it belongs to."""

    format: int
    feature: str


class _WatchedMember(NamedTuple):
    """A member of a stored struct that was added, or that may contain an added one."""

    name: str
    default: Any
    addition: Addition | None  # None if only something inside it was added


ADDED: Final[Mapping[str, Addition]] = {}
"""Kinds ("Class") and members ("Class.member") with their format, and the feature's name in errors.

A member needs its format once it differs from its default. The members inside it need no entry.
"""

PASSED_OVER: Final = frozenset(
    {
        "Cluster.reached_release",  # without it, the nodes' versions give it again
        "NodeVolume.databases",  # the node's next report has these three again
        "NodeVolume.is_empty",
        "VolumeHome.databases",
        "VolumeHome.has_vanished",  # without it, tasks still wait while the volume is missing
        "VolumeHome.old_copies",  # they stay, as data that was set aside
        "VolumeHome.unsaved_keys",  # the next backup run stores it again
        "VolumeBackup.lacks_keys",  # the next report of its node has it again
        "VolumeHome.move_error",  # the next attempt stores it again
        "Service.has_default_backups",  # the doctor warns, and the next deployment sets it again
        "BackupPin.optional",  # a rollback still names the volumes that it leaves unchanged
        "Cluster.discarded_data",  # without these two, backups stay until a user removes them
        "VolumeHome.has_default_backups",
        "Stack.backends",  # the nodes' next reports have these three again
        "Checks.is_backend",
        "TaskStatus.busy_ports",
        "Service.redirect_loops",  # the next leader asks again
        "Lease.last_request_id",  # these two matter only for the seconds of an election
        "Lease.last_response",
        "Service.skipped_version",  # the job runs again, as after a rollback by hand
        "Rollout.on_failure",  # these seven are stored only while no manager is older
        "Rollout.services",
        "Rollout.pausing",
        "Rollout.failing",
        "Rollout.culprits",
        "Rollout.kept",
        "Rollout.is_left",
        "StackRevision.inputs",  # the stack's next deployment sends them again
        "TaskStatus.killed_after_ns",  # only a warning depends on it
        "TaskStatus.reason",  # without these four, the task shows the text of its error
        "TaskStatus.detail",
        "TaskStatus.remedy",
        "TaskStatus.failover_after_s",
        "VolumeHome.lacks_room",  # the next run stores these two again
        "Saved.lacks_room",
        "TaskStatus.incomplete_data",  # its node reports that again with the task's next status
        "UpdateStatus.failed_task_id",  # without these two, the message names the task
        "UpdateStatus.obstacle",
        "FailedCheck.is_broken",  # without it, a deployment waits as for a slow start
    }
)
"""Members that need no format, as nothing is lost if a manager of the last release drops them."""


def additions_in(value: Any) -> Iterator[Addition]:
    """Yield the values of `ADDED` for all that a stored object, or a part of one, makes use of."""
    if isinstance(value, msgspec.Struct):
        if kind := ADDED.get(type(value).__name__):
            yield kind
        for watched in _watched().get(type(value), ()):
            member = getattr(value, watched.name)
            if member != watched.default:
                if watched.addition is not None:
                    yield watched.addition
                yield from additions_in(member)
    elif isinstance(value, tuple | Mapping):
        elements = value.values() if isinstance(value, Mapping) else value
        for element in elements:
            yield from additions_in(element)


@functools.cache
def _watched() -> dict[type, list[_WatchedMember]]:
    """Return for each class the members that were added, or that contain an added member."""
    found: dict[type, list[_WatchedMember]] = {}

    # This walks the types without msgspec.inspect, which the daemons do not load.
    def contains_addition(kind: Any) -> bool:
        if not (isinstance(kind, type) and issubclass(kind, msgspec.Struct)):
            # Every argument must be visited, since that fills in `found`.
            answers = [contains_addition(argument) for argument in get_args(kind)]
            return any(answers)
        if kind not in found:
            found[kind] = []
            for field in msgspec.structs.fields(kind):
                added = ADDED.get(f"{kind.__name__}.{field.name}")
                if contains_addition(field.type) or added:
                    make = field.default_factory
                    default = make() if callable(make) else field.default
                    found[kind].append(_WatchedMember(field.name, default, added))
        return bool(found[kind]) or kind.__name__ in ADDED

    contains_addition(StoredObject)
    return found
