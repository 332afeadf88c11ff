"""Decides whether a volume may take over a directory of a node, and records the result.

`leader.take_overs` carries it out, and `node.directories` touches the files.

To *take over* a directory is to use it in place as the volume's data. The volume's *home* is the
node that has its data. Former data is *set aside*: it is kept in a volume with another name.
"""

import posixpath
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.commands.access.token_scope import denied
from cluster.commands.stack_revisions import check_stack_name
from cluster.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, Unavailable
from cluster.features.volumes import path_table, steps
from cluster.locality.homes import check_free, homes_of, set_home
from cluster.locality.left_volumes import with_left
from cluster.locality.restored import check_certain
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import Labels, SpecStruct
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.token import WORKERS_ONLY, DeployToken
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeHome
from cluster.orchestrator.slots import with_desired_state
from cluster.store.previews import preview_owning
from cluster.store.state import ClusterState, carried_key
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import PATH_LABEL, may_hold_data, normal_path
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import shown_path
from stack.engine_api.well_known import NAMESPACE_LABEL

SHOWN_PATH_LETTERS: Final = 200
"""How much of an invalid path an error repeats, as a request may hold a path of any length."""

Found = Mapping[NodeId, steps.Holding]
"""What the volume has on each node that matters."""


class TakeOver(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A request to make a directory or file of a node the data of a project's path.

    With `replace`, data that the volume has already is set aside.
    """

    volume: str = ""
    stack: str = ""
    path: str = ""
    node_id: NodeId = msgspec.field(default=NodeId(""), name="NodeID")
    directory: str = ""
    is_file: bool = False
    labels: Labels | None = None
    replace: bool = False
    lease: str = ""

    @property
    def all_labels(self) -> dict[str, str]:
        """The labels that the volume gets if it is new."""
        return {**(self.labels or {}), NAMESPACE_LABEL: self.stack, PATH_LABEL: self.path}

    @property
    def file_name(self) -> str:
        """The name of a single file in the volume, "" for a directory."""
        return posixpath.basename(self.path) if self.is_file else ""


class SetAside(NamedTuple):
    """The node on which former data is set aside, and the name of the volume that gets the data."""

    node_name: str
    name: str


def check_token(state: ClusterState, wanted: TakeOver, token: DeployToken) -> None:
    """Check that a deploy token could also mount the directory.

    Raises:
        PermissionDenied: the token has no right to such a bind mount.
    """
    if not token.covers(wanted.stack):
        raise denied(token, f"use stack {wanted.stack}")
    if "host-binds" not in token.allowed:
        way_out = "ask an administrator to deploy this once, or for a token with --allow host-binds"
        raise denied(token, f"take over {wanted.directory}", way_out)
    node = state.node(wanted.node_id)
    if WORKERS_ONLY in token.allowed and node is not None and node.role != "worker":
        raise denied(token, f"take over a directory of the manager {node.shown_name}")


def checked_node(state: ClusterState, wanted: TakeOver) -> Node:
    """Return the node with the directory, if nothing in the cluster's state forbids the request.

    Raises:
        ClusterError: the request is invalid, or cannot be carried out now.
    """
    _check_request(state, wanted)
    node = state.node(wanted.node_id)
    if node is None:
        raise NotFound(f"node {wanted.node_id} not found")
    cannot = f"node {node.shown_name} cannot take over {wanted.directory}"
    if preview := preview_owning(state, wanted.volume):
        raise FailedPrecondition(
            f"{cannot}, as preview {preview} would share it with other stacks",
            "deploy with --preview, which uploads a copy of the files",
        )
    if node.status.state != "ready" or node.volumes is None:
        raise Unavailable(f"{cannot}, as it is not ready", "see `stack node ls`")
    if not node.offers(steps.TAKES_OVER):
        raise FailedPrecondition(
            f"{cannot}, as it forbids host-binds",
            "deploy from a machine that is no node, which uploads the files",
        )
    check_free(state, wanted.volume)
    check_certain(state, wanted.volume)
    return node


def other_places(state: ClusterState, wanted: TakeOver) -> list[Node]:
    """Return the other nodes on which tasks would find the volume; old copies do not count."""
    home = homes_of(state).get(wanted.volume)
    others = [one for one in state.nodes if one.id != wanted.node_id]
    having = [one for one in others if one.has_volume(wanted.volume)]
    if home is None:
        return having
    for node in others:
        may_have = node.volumes is None or node.status.state != "ready"
        if node.id == home.node_id and (node.has_volume(wanted.volume) or may_have):
            return [node]
    return []


def reported_holding(node: Node, volume: str) -> steps.Holding:
    """Return what a node that cannot be asked has in a volume, by its last report."""
    reported = next((one for one in node.volumes or () if one.name == volume), None)
    return "spare" if reported is not None and reported.content in {"empty", "given"} else "data"


def check_no_data(state: ClusterState, wanted: TakeOver, found: Found) -> None:
    """Refuse to hide data of the volume, unless the user has chosen the directory.

    Raises:
        AlreadyExists: the volume has data, or had data on a node that was removed.
    """
    places = [_name_of(state, node_id) for node_id, one in found.items() if one == "data"]
    home = homes_of(state).get(wanted.volume)
    if home is not None and not home.may_create and state.node(home.node_id) is None:
        places.append(home.node_name)
    if places and not wanted.replace:
        path = shown_path(wanted.path)
        raise AlreadyExists(
            f"both {wanted.directory} on {_name_of(state, wanted.node_id)} and volume"
            f" {wanted.volume} on {', '.join(places)} have data for {path}",
            f"choose with `stack deploy --use-directory {path}` or `stack deploy --use-volume"
            f" {path}`",
        )


def data_set_aside(state: ClusterState, found: Found, aside: str) -> list[SetAside]:
    """Return an item for each node whose data in the volume would be set aside as `aside`."""
    with_data = (node_id for node_id, one in found.items() if one == "data")
    return [SetAside(_name_of(state, node_id), aside) for node_id in with_data]


def record_take_over(
    tx: Transaction, wanted: TakeOver, others: list[Node], begun_at: Timestamp
) -> None:
    """Make the node the volume's home, have the `others` give theirs up, and record the path.

    What is set aside is named after the time `begun_at`.
    """
    home = homes_of(tx.state).get(wanted.volume)
    if home is None or home.node_id != wanted.node_id or home.may_create:
        node_name = _name_of(tx.state, wanted.node_id)
        set_home(tx, wanted.volume, VolumeHome(node_id=wanted.node_id, node_name=node_name))
    for node in others:
        _give_up_on_node(tx, wanted.volume, node, begun_at)
    path_table.store_records(tx, wanted.stack, list(_records_with(tx.state, wanted)))


def _check_request(state: ClusterState, wanted: TakeOver) -> None:
    check_stack_name(wanted.stack)
    directory = wanted.directory
    if directory != normal_path(directory):
        shown = directory[:SHOWN_PATH_LETTERS]
        raise InvalidArgument(f"Directory: {shown!r} is not a plain absolute path")
    if wanted.is_file and wanted.file_name in {"", ".", ".."}:
        shown = wanted.path[:SHOWN_PATH_LETTERS]
        raise InvalidArgument(f"Path: {shown!r} is not the name of a file")
    if not may_hold_data(directory):
        raise InvalidArgument(
            f"{directory} is a part of the host, and no volume takes it over",
            "mount it with x-stack: {host_path: true}",
        )
    path_table.check_records(wanted.stack, list(_records_with(state, wanted)))


def _records_with(state: ClusterState, wanted: TakeOver) -> Iterator[PathRecord]:
    """Yield the records of the stack as they are to be."""
    records = {one.path: one for one in path_table.table_of(state).get(wanted.stack, ())}
    former = records.pop(wanted.path, PathRecord(path=wanted.path, kind="volume"))
    yield from records.values()
    yield replace(
        former,
        kind="volume",
        volume=wanted.volume,
        is_file=wanted.is_file,
        directory=wanted.directory,
        node_id=wanted.node_id,
        is_declared=False,
    )


def _give_up_on_node(tx: Transaction, volume: str, node: Node, begun_at: Timestamp) -> None:
    """Stop the tasks that use a volume on a node, and record that it is to be set aside there."""
    for task in list(tx.state.tasks.find("load", carried_key(node.id))):
        if task.is_wanted and any(one.name == volume for one in volumes_of(task)):
            tx.update(with_desired_state(task, TaskState.SHUTDOWN, tx.now))
    cluster = tx.state.cluster
    assert cluster is not None
    tx.update(with_left(cluster, volume, node.id, node.shown_name, begun_at))


def _name_of(state: ClusterState, node_id: NodeId) -> str:
    node = state.node(node_id)
    return node.shown_name if node is not None else node_id
