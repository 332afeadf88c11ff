"""Lists what has been added to the stored objects since format 1, and finds it in an object.

`transaction` looks at every object that is written, so no entry holds more than its format says.
A test fails for a member or kind of object that is neither of format 1 nor listed here.
"""

import functools
from collections.abc import Iterator, Mapping
from typing import Any, Final, get_args

import msgspec

from cluster.model.secrets_configs import Config, Secret
from cluster.model.service import Service
from cluster.model.volume_mounts import is_shared, mounts_of
from cluster.store.change import StoredObject

ADDED: Final[Mapping[str, tuple[int, str]]] = {
    "Cluster.offsite": (2, "off-site backups"),
    "Cluster.format_reason": (2, "its format"),
    "Cluster.left_volumes": (2, "failover"),
    "Cluster.stored_format": (2, "its format"),
    "Service.timetable": (2, "schedules"),
    "VolumeHome.backup_error": (2, "backups of volumes"),
    "VolumeHome.generation": (2, "backups of volumes"),
    "VolumeHome.keepers": (2, "backups of volumes"),
    "VolumeHome.is_awaited": (2, "off-site backups"),
    "VolumeHome.mark": (2, "backups of volumes"),
    "VolumeHome.origin": (2, "backups of volumes"),
    "VolumeHome.restore_test": (2, "backups of volumes"),
    "VolumeHome.failover_error": (2, "failover"),
    "TaskExtensions.has_http": (2, "domains"),
    "Cluster.receivers": (3, "alerts"),
    "DeployToken.remote_key": (3, "remote tokens"),
    "DeployToken.addresses": (3, "remote tokens"),
    "Cluster.path_homes": (3, "the nodes of bind mounts"),
    "ContainerExtensions.project_files": (3, "files of a project"),
    "ContainerExtensions.volume_fills": (3, "files of a project"),
    "Cluster.project_paths": (4, "the paths of a project"),
}
"""Kinds ("Class") and members ("Class.member") with their format, and the feature's name in errors.

A member needs its format once it differs from its default. What it contains needs no line.
"""

PASSED_OVER: Final = frozenset(
    {
        "Cluster.anonymous_volumes",
        "Node.backups",
        "Node.is_unreported",
        "NodeDescription.network_mounts",
        "NodeDescription.wireguard",
        "NodeVolume.content",
        "NodeVolume.directory",
        "NodeVolume.writers",
        "Offsite.older_nodes",  # an older leader gives the credentials to all nodes anyway
        "PlainEndpoint.address6",
        "PortExtensions.allow",
        "PortExtensions.allow_at",
        "Service.anonymous_targets",
        "Service.follows_storage",  # without it, a service is placed as that manager would
        "Service.nodes_with_paths",  # the same
        "Service.shares_paths",  # the same
        "Task.anonymous_targets",
        "Task.one_off",  # without it, the task is stopped like that of a removed service
        "Task.stay",  # without it, a task of a removed service is stopped at once
        "TaskStatus.head_start_ns",
        "TaskStatus.is_unconfirmed",
        "TaskStatus.warnings",
        "VolumeHome.content",
        "VolumeHome.doubt",
    }
)
"""Members that need no format, as nothing is lost if a manager drops them: nodes report again.

The doubts after a restore pass, and must not keep former managers of older releases from joining.
"""


def additions_in(value: Any) -> Iterator[tuple[int, str]]:
    """Yield the values of `ADDED` for all that a stored object, or a part of one, makes use of."""
    if isinstance(value, Service) and any(map(is_shared, mounts_of(value.spec.task_template))):
        yield 3, "shared volumes"  # a label, which an older leader would keep and not follow
    if isinstance(value, Service) and ("." in value.spec.name or len(value.spec.name) > 63):
        yield 3, "service names with dots or over 63 characters"  # an older leader refuses updates
    if isinstance(value, Secret | Config) and len(value.spec.name) > 64:
        yield 3, "names of secrets and configs over 64 characters"
    if isinstance(value, msgspec.Struct):
        if kind := ADDED.get(type(value).__name__):
            yield kind
        for name, default, added in _watched().get(type(value), ()):
            if (member := getattr(value, name)) != default:
                if added:
                    yield added
                yield from additions_in(member)
    elif isinstance(value, tuple | Mapping):
        for one in value.values() if isinstance(value, Mapping) else value:
            yield from additions_in(one)


@functools.cache
def _watched() -> dict[type, list[tuple[str, Any, tuple[int, str] | None]]]:
    """Return for each class the members that are added or lead to such, with their defaults."""
    found: dict[type, list[tuple[str, Any, tuple[int, str] | None]]] = {}

    def leads_there(kind: Any) -> bool:  # without msgspec.inspect, which the daemons do not load
        if not (isinstance(kind, type) and issubclass(kind, msgspec.Struct)):
            return sum(map(leads_there, get_args(kind))) > 0  # visits all
        if kind not in found:
            found[kind] = []
            for field in msgspec.structs.fields(kind):
                added = ADDED.get(f"{kind.__name__}.{field.name}")
                if leads_there(field.type) or added:
                    make = field.default_factory
                    default = make() if callable(make) else field.default
                    found[kind].append((field.name, default, added))
        return bool(found[kind]) or kind.__name__ in ADDED

    leads_there(StoredObject)
    return found
