"""Records a replica's host name with its data, and chooses the name of its next container.

A record is an extended attribute of a directory that the replica writes to. Programs do not see it,
and moves, archives and backups keep it. Each replica has an attribute of its own, so none needs a
lock. Its value is the members of `_Record`, with spaces between them (format 1).

`replica_names` and the restore tests call this module. All functions block.
"""

import contextlib
import hashlib
import os
from collections.abc import Iterable, Mapping
from enum import IntEnum
from pathlib import Path
from typing import Final, NamedTuple

from cluster.model.tasks.host_names import first_host_name, short_service_name
from cluster.model.tasks.task import Naming, Task
from cluster.system.durable_files import open_directory
from stack.engine_api.host_names import is_generated, record_attribute
from stack.engine_api.host_paths import normal_path
from stack.engine_api.volume_markers import HOST_NAME_PREFIX

_FORMAT: Final = "1"
_DIGITS: Final = 8

_MOST_RECORDS: Final = 8
"""On ext4, a directory's attributes share 4 KiB, and the record of delivered files needs 3."""


class DataDirectory(NamedTuple):
    """A directory that a replica writes to; `source` is the volume's name, or the mounted path.

    A backup is no directory, and gives its extended `attributes` instead.
    """

    path: Path
    source: str
    target: str
    attributes: Mapping[str, bytes] | None = None


class Replica(NamedTuple):
    """A task, and the host name of its node, which tells the tasks of a global service apart."""

    task: Task
    node_name: str

    @property
    def place(self) -> str:
        """The slot's number, or the node's name."""
        return str(self.task.slot or self.node_name)


class _Record(NamedTuple):
    """A host name and who has used it. The members after `name` are digests."""

    format: str
    name: str
    service: str  # its name in the compose file
    place: str
    source: str
    target: str


class _Claim(IntEnum):
    """Why a replica may take the name in a record. The lowest value wins."""

    COPIED = 1  # the data has been copied here from the same replica of another stack
    OWN = 2
    RENAMED = 3  # no other service mounts the data in this way, and the slot is the same
    REMAINING = 4  # the same for another slot, as the service has only one replica now


def choose_name(replica: Replica, directories: Iterable[DataDirectory]) -> str:
    """Return the host name for a new container of a replica that writes to these directories."""
    claimed = []
    for directory in directories:
        for attribute, record in _records_in(directory).items():
            if claim := _claim(replica, directory, attribute, record):
                claimed.append((claim, record.name))
    if claimed:
        _, name = min(claimed)
        return name
    return (replica.task.naming or Naming()).last_name or first_host_name(replica.task)


def record_name(replica: Replica, directories: Iterable[DataDirectory], name: str) -> None:
    """Record that a replica writes to directories under a host name.

    A directory that takes no attribute is passed over, since the leader knows the name too.
    """
    for directory in directories:
        with contextlib.suppress(OSError):
            _record_in(directory, replica, name)


def _record_in(directory: DataDirectory, replica: Replica, name: str) -> None:
    """Write a replica's record, and then remove the record from which it has inherited the name."""
    own = _attribute_of(replica)
    wanted = _record_of(replica, directory, name)
    others = _records_in(directory)
    present = others.pop(own, None)
    inherited = [attribute for attribute, record in others.items() if record.name == name]
    is_full = present is None and len(others) - len(inherited) >= _MOST_RECORDS
    if present == wanted or is_full:
        return
    with open_directory(directory.path) as descriptor:
        os.setxattr(descriptor, own, " ".join(wanted).encode())
        for attribute in inherited:
            os.removexattr(descriptor, attribute)
        os.fsync(descriptor)


def _claim(
    replica: Replica, directory: DataDirectory, attribute: str, record: _Record
) -> _Claim | None:
    own = _record_of(replica, directory, record.name)
    naming = replica.task.naming or Naming()
    is_same_place = record.place == own.place
    if record.source != own.source and record.service == own.service and is_same_place:
        return _Claim.COPIED
    if attribute == _attribute_of(replica):
        return _Claim.OWN
    is_only_service = normal_path(directory.target) in map(normal_path, naming.own_targets)
    if not is_only_service or record.target != own.target:
        return None
    if is_same_place:
        return _Claim.RENAMED
    return _Claim.REMAINING if naming.is_only_replica else None


def _records_in(directory: DataDirectory) -> dict[str, _Record]:
    """Return the valid records of a directory by their attributes."""
    attributes = directory.attributes
    if attributes is None:
        attributes = _attributes_in(directory.path)
    records = {}
    for attribute, value in attributes.items():
        with contextlib.suppress(UnicodeDecodeError, TypeError):
            record = _Record._make(value.decode().split())
            is_valid = record.format == _FORMAT and is_generated(record.name)
            if is_valid and attribute.startswith(HOST_NAME_PREFIX):
                records[attribute] = record
    return records


def _attributes_in(directory: Path) -> dict[str, bytes]:
    attributes = {}
    with contextlib.suppress(OSError):
        for attribute in os.listxattr(directory):
            with contextlib.suppress(OSError):  # it is removed meanwhile
                attributes[attribute] = os.getxattr(directory, attribute)
    return attributes


def _record_of(replica: Replica, directory: DataDirectory, name: str) -> _Record:
    return _Record(
        format=_FORMAT,
        name=name,
        service=_digest(short_service_name(replica.task)),
        place=_digest(replica.place),
        source=_digest(directory.source),
        target=_digest(normal_path(directory.target)),
    )


def _attribute_of(replica: Replica) -> str:
    return record_attribute(replica.task.service_name, replica.place)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:_DIGITS]
