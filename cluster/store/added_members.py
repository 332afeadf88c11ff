"""Lists what has been added to the stored objects since format 1, and finds it in an object.

`transaction` looks at every object that is written, so no log entry holds a member that is newer
than the entry's format (`formats`). A test fails for a member or kind of object that is neither of
format 1 nor listed here.
"""

import functools
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple, get_args

import msgspec

from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import is_shared, mounts_of
from cluster.store.change import StoredObject
from stack.engine_api.extensions import time_limit_ns_in

_OLDER_LONGEST_SERVICE_NAME: Final = 63
_OLDER_LONGEST_FILE_NAME: Final = 64
"""Before format 3, a leader refuses to update services, secrets and configs with longer names."""


class Addition(NamedTuple):
    """The format that has added something, and what errors call the feature that it belongs to."""

    format: int
    feature: str


class _WatchedMember(NamedTuple):
    """A member of a stored struct that was added, or that may contain an added one."""

    name: str
    default: Any
    addition: Addition | None  # None if only something inside it was added


ADDED: Final[Mapping[str, Addition]] = {
    "Cluster.offsite": Addition(2, "off-site backups"),
    "Cluster.format_reason": Addition(2, "its format"),
    "Cluster.left_volumes": Addition(2, "failover"),
    "Cluster.stored_format": Addition(2, "its format"),
    "Service.timetable": Addition(2, "schedules"),
    "VolumeHome.backup_error": Addition(2, "backups of volumes"),
    "VolumeHome.generation": Addition(2, "backups of volumes"),
    "VolumeHome.keepers": Addition(2, "backups of volumes"),
    "VolumeHome.is_awaited": Addition(2, "off-site backups"),
    "VolumeHome.mark": Addition(2, "backups of volumes"),
    "VolumeHome.origin": Addition(2, "backups of volumes"),
    "VolumeHome.restore_test": Addition(2, "backups of volumes"),
    "VolumeHome.failover_error": Addition(2, "failover"),
    "TaskExtensions.has_http": Addition(2, "domains"),
    "Cluster.receivers": Addition(3, "alerts"),
    "DeployToken.remote_key": Addition(3, "remote tokens"),
    "DeployToken.addresses": Addition(3, "remote tokens"),
    "Cluster.path_homes": Addition(3, "the nodes of bind mounts"),
    "ContainerExtensions.project_files": Addition(3, "files of a project"),
    "ContainerExtensions.volume_fills": Addition(3, "files of a project"),
    "Cluster.log_retention": Addition(4, "settings of kept logs"),
    "Cluster.project_paths": Addition(4, "the paths of a project"),
    "Cluster.backup_pins": Addition(4, "kept backups"),
    "Stack.data_rollback": Addition(4, "kept backups"),
    "DeployToken.previews": Addition(4, "tokens for previews"),
    "DeployToken.is_personal": Addition(4, "personal tokens"),
    "Stack.preview": Addition(4, "previews"),
}
"""Kinds ("Class") and members ("Class.member") with their format, and the feature's name in errors.

A member needs its format once it differs from its default. The members inside it need no entry.
"""

PASSED_OVER: Final = frozenset(
    {
        "AuditEntry.is_of_preview",  # without it, the entry counts like any other
        "Cluster.anonymous_volumes",
        "Cluster.data_images",  # without it, images are chosen and removed as that manager does
        "Cluster.reached_release",  # without it, the nodes' versions give it again
        "Cluster.token_debts",  # without it, a new leader lets each token begin without debt
        "Cluster.volume_exchanges",  # none is begun while a manager would drop it
        "DeployToken.issued_by",  # without it, `stack team rm` lists the token as of unknown origin
        "DeployToken.renewed_at",  # without it, the doctor counts a lifetime from the creation
        "NetworkAttachment.step_address",  # none is given while the cluster has an older node
        "Node.backups",
        "Node.is_unreported",
        "Node.reach",
        "Node.silences",  # without it, the doctor does not name a node that flaps
        "NodeDescription.network_mounts",
        "NodeDescription.routes",
        "NodeDescription.wireguard",
        "NodeStatus.has_lease",  # an older leader grants a node that is down no lease
        "NodeStatus.may_serve",  # an older leader sends nothing to a node that is down
        "NodeVolume.content",
        "NodeVolume.directory",
        "NodeVolume.writers",
        "Offsite.older_nodes",  # an older leader gives the credentials to all nodes anyway
        "PlainEndpoint.address6",
        "PortExtensions.allow",
        "PortExtensions.allow_at",
        "RemovedNode.hostname",  # without it, the tasks of that node show its ID
        "Rollout.is_unreported",  # without it, the doctor does not warn of the rollback
        "Saved.is_dump",  # without these three, the doctor does not warn of a volume that shrinks
        "Saved.larger_bytes",
        "Saved.shrunk_at",
        "Saved.restore_test",  # without it, the test is repeated
        "Saved.before_shrinking",  # without these two, snapshots go as they do under that manager
        "Saved.whole_at",
        "Saved.newer_at",  # only the command that restores the cluster shows it
        "Saved.stamp",  # the next snapshot has one again
        "Service.anonymous_targets",
        "Service.failing_routes",  # they are noted again from the next requests
        "Service.follows_storage",  # without it, a service is placed as that manager would
        "Service.host_names",  # the replica's data and its next task have the name too
        "Service.nodes_with_paths",  # as `follows_storage`
        "Service.shares_paths",  # the same
        "ServiceEndpoint.lasting_addresses",  # they are noted again from the tasks that run
        "Stack.answered",  # it is noted again from the tasks that run
        "Stack.profile_images",  # the next deployment names them again
        "Task.anonymous_targets",
        "Task.checks",  # managers never store it
        "Task.health_changed_at",  # under an older leader, nodes stop unhealthy tasks themselves
        "Task.is_proven",  # the same
        "Task.naming",  # managers never store it
        "Task.one_off",  # without it, the task is stopped like that of a removed service
        "Task.stay",  # without it, a task of a removed service is stopped at once
        "Task.stop_timeout",  # it is refused while a manager would drop it
        "TaskStatus.awaits_dump",
        "TaskStatus.awaits_health",
        "TaskStatus.closed_ports",
        "TaskStatus.failed_check",
        "TaskStatus.head_start_ns",
        "TaskStatus.is_unconfirmed",
        "TaskStatus.open_ports",
        "TaskStatus.port_wait_ns",
        "TaskStatus.runs_init_scripts",
        "TaskStatus.unsafe_databases",
        "TaskStatus.warnings",
        "UpdateStatus.unreported_error",  # without it, the doctor does not warn of the rollback
        "VolumeHome.backup_pause",  # without it, the next backup measures the pause again
        "VolumeHome.content",
        "VolumeHome.doubt",
        "VolumeHome.failover",  # without it, the doctor names only the data that was set aside
        "VolumeHome.replaced",  # without it, stale backups stay until a user removes them
        "VolumeHome.setbacks",  # without it, those backups are stale ones like any other
        "VolumeHome.shrinkage",  # without it, the doctor warns once more of an inbox
    }
)
"""Members that need no format, as nothing is lost if a manager drops them: nodes report again.

`VolumeHome.doubt` is set only for a while after a restore. It must not keep former managers of
older releases from joining.
"""


def additions_in(value: Any) -> Iterator[Addition]:
    """Yield the values of `ADDED` for all that a stored object, or a part of one, makes use of."""
    if isinstance(value, Service):
        yield from _additions_in_texts(value)
    if isinstance(value, Secret | Config) and len(value.spec.name) > _OLDER_LONGEST_FILE_NAME:
        yield Addition(3, "names of secrets and configs over 64 characters")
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


def _additions_in_texts(service: Service) -> Iterator[Addition]:
    """Yield the additions in a service's name and labels.

    An older leader would keep such a label and not follow it.
    """
    if any(map(is_shared, mounts_of(service.spec.task_template))):
        yield Addition(3, "shared volumes")
    if time_limit_ns_in(service.spec.labels):
        yield Addition(4, "time limits of cron jobs")
    name = service.spec.name
    if "." in name or len(name) > _OLDER_LONGEST_SERVICE_NAME:
        yield Addition(3, "service names with dots or over 63 characters")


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
