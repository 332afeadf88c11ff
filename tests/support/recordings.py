"""Opens what the releases have stored, with today's code. `tests/recordings/README.md` lists it."""

import functools
import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from cluster.replication.backup_file import decrypt_backup
from cluster.replication.storage import RaftStorage
from cluster.store.codec import decode_entry, decode_snapshot
from cluster.store.state import ClusterState

RECORDINGS = Path(__file__).parents[1] / "recordings"
RELEASES = ("0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0")
SAMPLES = "samples"
"""In place of a release: single files of the formats that no cluster's recording has."""

MANAGER = "h1"
WORKER = "h2"


class RecordedLog(NamedTuple):
    """The manager's snapshot and the entries after it, as they are encoded."""

    snapshot: bytes
    entries: tuple[bytes, ...]


def releases_with(name: str) -> list[str]:
    """Return the releases whose recording has a file."""
    releases = [release for release in RELEASES if (RECORDINGS / release / name).exists()]
    assert releases, f"no recording has {name}"
    return releases


def recorded_text(release: str, name: str) -> str:
    return (RECORDINGS / release / name).read_text().strip()


def recorded_json(release: str, name: str) -> Any:
    return json.loads(recorded_text(release, name))


def unpack(release: str, name: str, target: Path, *members: str) -> Path:
    """Unpack an archive, or some of its members, with extended attributes. Returns `target`."""
    target.mkdir(parents=True, exist_ok=True)
    archive = RECORDINGS / release / name
    subprocess.run(["tar", "--xattrs", "-C", target, "-xf", archive, *members], check=True)
    return target


def unpack_node(release: str, host: str, target: Path) -> Path:
    """Unpack a node's `stackd/` and `netd/` into `target`, and return the state directory."""
    return unpack(release, f"state-{host}.tar.xz", target) / "stackd"


@functools.cache
def recorded_log(release: str) -> RecordedLog:
    with tempfile.TemporaryDirectory() as directory:
        unpack(release, f"state-{MANAGER}.tar.xz", Path(directory), "stackd/raft")
        return log_of(RaftStorage(Path(directory) / "stackd/raft"))


def log_of(storage: RaftStorage) -> RecordedLog:
    """Close a manager's storage, and return what it holds."""
    storage.close()
    recovered = storage.recovered
    entries = [one.data for one in recovered.entries if one.data and not one.changes_members]
    return RecordedLog(recovered.data, tuple(entries))


@functools.cache
def recorded_state(release: str) -> ClusterState:
    """Return the state at the end of the manager's log, before any leader has changed it."""
    return state_after(recorded_log(release))


def state_after(log: RecordedLog) -> ClusterState:
    state = decode_snapshot(log.snapshot)
    for entry in log.entries:
        state = state.apply(decode_entry(entry))
    return state


@functools.cache
def recorded_backup(release: str) -> ClusterState:
    """Return the state in the cluster's backup."""
    data = (RECORDINGS / release / "cluster.backup").read_bytes()
    return decrypt_backup(data, recorded_text(release, "pass.txt"))


def differences(recorded: Any, shown: Any, path: str = "") -> Iterator[str]:
    """Yield the values of recorded JSON that are shown differently. Added members do not count."""
    if isinstance(recorded, dict) and isinstance(shown, dict):
        for name, value in recorded.items():
            yield from differences(value, shown.get(name, "(missing)"), f"{path}.{name}")
    elif isinstance(recorded, list) and isinstance(shown, list) and len(recorded) == len(shown):
        for index, value in enumerate(recorded):
            yield from differences(value, shown[index], f"{path}[{index}]")
    elif recorded != shown:
        yield f"{path}: {json.dumps(recorded)[:200]} is now {json.dumps(shown)[:200]}"


def unread_members(stored: Any, decoded: Any) -> set[str]:
    """Return the members of plain data that its decoded form lacks, such as "Node.spec".

    A decoder passes over a name that it does not know, so a changed name loses data in silence.
    """
    unread = set()
    if isinstance(decoded, msgspec.Struct) and isinstance(stored, dict):
        names = dict(zip(decoded.__struct_encode_fields__, decoded.__struct_fields__, strict=True))
        for name, value in stored.items():
            if name in names:
                unread |= unread_members(value, getattr(decoded, names[name]))
            elif name != decoded.__struct_config__.tag_field:
                unread.add(f"{type(decoded).__name__}.{name}")
    elif isinstance(stored, dict) and isinstance(decoded, dict):
        for value, member in zip(stored.values(), decoded.values(), strict=True):
            unread |= unread_members(value, member)
    elif isinstance(stored, list) and isinstance(decoded, list | tuple):
        for value, member in zip(stored, decoded, strict=False):
            unread |= unread_members(value, member)
    return unread
