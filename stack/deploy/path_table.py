"""Writes a stack's table of paths, and has nodes take directories over as volumes.

`stack.project_files` has decided on both, and `deployment` calls this around its changes.
"""

import contextlib
from collections.abc import Iterator, Sequence
from urllib.parse import quote

import msgspec

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import shown_path
from stack.errors import EngineError, StackError
from stack.translate.stack_spec import StackSpec, TakeOver

_FORBIDDEN = 403


def record_former_paths(client: EngineClient, wanted: StackSpec) -> None:
    """Store what the migration of an earlier release's stack has found, before anything changes."""
    table = wanted.path_table
    if table is not None and table.stored is None and table.before:
        _store(client, wanted.name, table.before)


def record_paths(client: EngineClient, wanted: StackSpec) -> None:
    """Store what the paths are, once the services have them so."""
    table = wanted.path_table
    if table is not None and table.after != table.stored:
        _store(client, wanted.name, table.after)


def check_take_overs(client: EngineClient, wanted: StackSpec) -> None:
    """Ask the leader whether the directories can be taken over; nothing changes.

    Raises:
        StackError: one cannot; the message has its place.
    """
    for one in wanted.take_overs:
        with _explained(one):
            client.request("POST", _route(one), {"try": 1}, _request(wanted, one))


def take_over(client: EngineClient, wanted: StackSpec, lease_token: str) -> Iterator[str]:
    """Make volumes of the directories, and yield a sentence for each volume that is set aside.

    Raises:
        StackError: one was not taken over, and has its files as before.
    """
    for one in wanted.take_overs:
        with _explained(one):
            body = _request(wanted, one) | {"Lease": lease_token}
            answer = client.request("POST", _route(one), body=body)
        for aside in answer.get("SetAside") or ():
            yield f"the former data of {one.volume} is kept as {aside['Name']} on {aside['Node']}"


def _store(client: EngineClient, stack: str, records: Sequence[PathRecord]) -> None:
    route = f"/stackyard/project-paths/{quote(stack, safe='')}"
    client.request("PUT", route, body={"Paths": msgspec.to_builtins(records)})


def _route(one: TakeOver) -> str:
    return f"/stackyard/volumes/{one.volume}/take-over"


def _request(wanted: StackSpec, one: TakeOver) -> Json:
    containers = (spec["TaskTemplate"]["ContainerSpec"] for spec in wanted.services)
    mounts = (mount for container in containers for mount in container.get("Mounts") or ())
    own = (mount for mount in mounts if mount.get("Source") == one.volume)
    labels = next((mount["VolumeOptions"].get("Labels") for mount in own), None)
    return {
        "Stack": wanted.name,
        "Path": one.path,
        "NodeID": one.node_id,
        "Directory": one.directory,
        "IsFile": one.is_file,
        "Labels": labels or {},
        "Replace": one.replaces,
    }


@contextlib.contextmanager
def _explained(one: TakeOver) -> Iterator[None]:
    """Give an error the place of the mount."""
    try:
        yield
    except EngineError as error:
        text = f"{one.place}: {shown_path(one.path)} cannot take over {one.directory}: {error}"
        if error.status == _FORBIDDEN:
            text += "; an administrator can make this one deployment"
        raise StackError(text) from None
