"""Encodes log entries and snapshots.

Both begin with one byte, the number of the format, and continue with MessagePack. Missing members
get their defaults, so data of older versions can be read. Data of a newer format is rejected: it
may have members that this version would ignore, and the managers' states would differ. `formats`
decides which one is written.
"""

import msgspec

from cluster.model.spec_struct import ObjectStruct
from cluster.store.change import Change, Created, LogEntry, StoredObject
from cluster.store.formats import NEWEST_FORMAT, format_of
from cluster.store.state import ClusterState


class NewerFormat(ValueError):
    """The data has a newer format than this version supports."""


class _Snapshot(ObjectStruct, frozen=True, kw_only=True, gc=False):
    revision: int
    objects: tuple[StoredObject, ...]


def encode_entry(changes: tuple[Change, ...], state: ClusterState) -> bytes:
    """Encode a log entry, in the format of the state after it."""
    return bytes((format_of(state),)) + msgspec.msgpack.encode(LogEntry(changes=changes))


def decode_entry(data: bytes) -> tuple[Change, ...]:
    """Decode a log entry.

    Raises:
        NewerFormat: a newer version has written it.
        ValueError: the data is damaged.
    """
    return msgspec.msgpack.decode(_body(data), type=LogEntry).changes


def encode_snapshot(state: ClusterState) -> bytes:
    """Encode the whole state."""
    snapshot = _Snapshot(revision=state.revision, objects=tuple(state.everything()))
    return bytes((format_of(state),)) + msgspec.msgpack.encode(snapshot)


def decode_snapshot(data: bytes) -> ClusterState:
    """Decode the state in a snapshot.

    Raises:
        NewerFormat: a newer version has written it.
        ValueError: the data is damaged.
    """
    snapshot = msgspec.msgpack.decode(_body(data), type=_Snapshot)
    changes = (Created(item) for item in snapshot.objects)
    return ClusterState().preview(changes, snapshot.revision)


def _body(data: bytes) -> bytes:
    if not data or not data[0]:
        raise ValueError("the data is damaged: it has no format")
    if data[0] > NEWEST_FORMAT:
        raise NewerFormat(
            f"a newer stackd has written it, in format {data[0]}; this one reads up to "
            f"{NEWEST_FORMAT}: upgrade stackd on this host"
        )
    return data[1:]
