"""Keeps the table that records where each mounted path of a project has its files.

`stack.engine_api.path_records` defines the records, and clients write those of their stack. Only
the leader knows whether a volume's data is still in the directory that it took over: `followed`
derives that from the volume's home, which is the node with its current data.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.token_scope import denied
from cluster.commands.stack_revisions import check_stack_name, has_services
from cluster.errors import InvalidArgument
from cluster.locality.homes import homes_of
from cluster.locality.paths import path_homes
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.stack import archived_name
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import normal_path
from stack.engine_api.path_records import MOST_RECORDS, PathRecord

MOST_KIB: Final = 512
"""The largest size of one stack's records, as each change of the cluster object logs them all."""

MOST_TEXT_LETTERS: Final = 4096
KEPT_REMOVED_STACKS: Final = 100
"""So many removed stacks without data keep their records."""

Table = Mapping[str, tuple[PathRecord, ...]]


def table_of(state: ClusterState) -> Table:
    """Return the records by stack; the stack that was written last comes last."""
    return state.cluster.project_paths if state.cluster is not None else {}


def check_records(stack: str, records: Sequence[PathRecord]) -> None:
    """Check what a client wants to store for a stack.

    Raises:
        InvalidArgument: a name or record is invalid, or there is too much.
    """
    check_stack_name(stack)
    if len(records) > MOST_RECORDS:
        raise InvalidArgument(
            f"stack {stack} has {len(records)} paths, and the limit is {MOST_RECORDS}",
            "mount directories instead of single files",
        )
    if len(msgspec.msgpack.encode(records)) > MOST_KIB << 10:
        raise InvalidArgument(
            f"the records of the paths of stack {stack} take more than {MOST_KIB} KiB",
            "mount directories instead of single files",
        )
    seen: set[str] = set()
    for number, record in enumerate(records):
        if problem := next(_problems(record, seen), ""):
            raise InvalidArgument(f"Paths[{number}].{problem}")
        seen.add(record.path)


def allowed_records(
    state: ClusterState, stack: str, records: Iterable[PathRecord], token: DeployToken
) -> Iterator[PathRecord]:
    """Yield the records that a deploy token sends, without directories that it may not add.

    The check matters because later deployments trust the table, even those of administrators.

    Raises:
        PermissionDenied: a record names another stack's volume, or a new bind mount.
    """
    others = OtherStacks(state, token)
    former = table_of(state).get(stack, ())
    volumes = {one.volume for one in former}
    directories = {(one.directory, one.node_id) for one in former}
    bound = {(one.directory, one.node_id) for one in former if one.kind == "bind"}
    for record in records:
        name = record.volume
        if name and name not in volumes and not others.is_own_volume(name):
            raise denied(token, f"record volume {name} for a path")
        place = record.directory, record.node_id
        if "host-binds" in token.allowed:
            yield record
        elif record.kind == "bind" and place not in bound:
            way_out = "ask an administrator for a token with --allow host-binds"
            raise denied(token, f"record {record.path} as a bind mount", way_out)
        else:
            yield record if place in directories else _without_directory(record)


def store_records(tx: Transaction, stack: str, records: Iterable[PathRecord]) -> bool:
    """Replace the records of a stack, and return whether that has changed anything."""
    former = table_of(tx.state).get(stack, ())
    left_at = {(one.volume, one.directory, one.node_id): one.left_at for one in former}
    stored = []
    for record in sorted(records, key=lambda one: one.path):
        known_at = left_at.get((record.volume, record.directory, record.node_id), 0)
        stored.append(followed(tx.state, replace(record, left_at=known_at), tx.now))
    cluster = tx.state.cluster
    if cluster is None or tuple(stored) == former:
        return False
    forgotten = _forgettable(tx.state)[:-KEPT_REMOVED_STACKS]
    dropped = {stack, *forgotten}  # the stack itself is added again, at the end
    table = {name: kept for name, kept in cluster.project_paths.items() if name not in dropped}
    if stored:
        table[stack] = tuple(stored)
    tx.update(replace(cluster, project_paths=table))
    return True


def followed(state: ClusterState, record: PathRecord, now: Timestamp) -> PathRecord:
    """Return the record with its volume's present place.

    `left_at` is 0 while the data is in the record's directory, and else the time when it left. The
    record of a volume that was removed loses its directory.
    """
    if record.kind == "bind" or not (record.directory and record.volume):
        return record
    if not _exists(state, record.volume):
        return _without_directory(record)
    home = homes_of(state).get(record.volume)
    node_id = home.node_id if home is not None else NodeId(record.node_id)
    node = state.node(node_id)
    volumes = (node.volumes or ()) if node is not None else ()
    volume = next((one for one in volumes if one.name == record.volume), None)
    if volume is not None and volume.directory == record.directory:
        return replace(record, node_id=node_id, left_at=0)  # its host may have joined anew
    if volume is None and node_id == record.node_id and home is not None:
        return record  # its node is gone, or has not reported
    return replace(record, left_at=record.left_at or now)


def _problems(record: PathRecord, seen: set[str]) -> Iterator[str]:
    texts = {
        "Path": record.path,
        "Volume": record.volume,
        "Directory": record.directory,
        "NodeID": record.node_id,
        "Mounts": max(record.mounts, key=len, default=""),
        "PassedOver": max(record.passed_over, key=len, default=""),
    }
    for member, text in texts.items():
        if len(text) > MOST_TEXT_LETTERS:
            yield f"{member}: it has more than {MOST_TEXT_LETTERS} characters"
    if not record.path or record.path.startswith("/"):
        yield f"Path: {record.path!r} is not a relative path"
    if record.path in seen:
        yield f"Path: {record.path!r} has two records"
    if record.kind == "volume" and not record.volume:
        yield "Volume: it is required for a path that is a volume"
    if record.directory and record.directory != normal_path(record.directory):
        yield f"Directory: {record.directory!r} is not a plain absolute path"


def _without_directory(record: PathRecord) -> PathRecord:
    return replace(record, directory="", node_id="", left_at=0)


def _exists(state: ClusterState, volume: str) -> bool:
    """Whether a volume has data in the cluster; an old copy of a removed one does not count."""
    home = homes_of(state).get(volume)
    if home is not None:
        return not home.may_create or _is_on(state.node(home.node_id), volume)
    return any(node.has_volume(volume) for node in state.nodes)


def _is_on(node: Node | None, volume: str) -> bool:
    return node is not None and node.has_volume(volume)


def _forgettable(state: ClusterState) -> list[str]:
    """Return the removed stacks whose paths have no data, the least recently written first."""
    volumes = {one.name for node in state.nodes for one in node.volumes or ()}
    volumes.update(homes_of(state))
    with_binds = {one.stack for one in path_homes(state)}

    def is_still_needed(stack: str, records: Iterable[PathRecord]) -> bool:
        is_known = state.stack_by_name(stack) or state.stack_by_name(archived_name(stack))
        has_data = stack in with_binds or any(one.volume in volumes for one in records)
        return bool(is_known) or has_data or has_services(state, stack)

    return [
        stack for stack, records in table_of(state).items() if not is_still_needed(stack, records)
    ]
