"""Stores a stack's table of paths, and asks nodes to turn directories into volumes.

The table records whether each mounted path is read-only files, a volume or a bind mount. A
take-over makes a volume of a node's directory in place. If the volume had other data, that data is
set aside: it is kept under another name.

`stack.project_files` decides what the table holds and which directories are taken over.
`deployment` calls this module before and after it changes the services.
"""

import contextlib
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from urllib.parse import quote

import msgspec

from stack.engine.client import EngineClient
from stack.engine.payloads import Json, mounts_of
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import shown_path
from stack.errors import EngineError, StackError
from stack.translate.stack_spec import StackSpec, TakeOver


def record_former_paths(client: EngineClient, wanted: StackSpec) -> None:
    """Store the paths of a stack that is not in the table yet, before anything changes."""
    table = wanted.path_table
    if table is not None and table.stored is None and table.before:
        _store(client, wanted.name, table.before)


def record_paths(client: EngineClient, wanted: StackSpec) -> None:
    """Store the table of paths if it has changed; the services must be updated by then."""
    table = wanted.path_table
    if table is not None and table.after != table.stored:
        _store(client, wanted.name, table.after)


def check_take_overs(client: EngineClient, wanted: StackSpec) -> None:
    """Ask the leader whether the directories can be taken over; nothing changes.

    Raises:
        StackError: a directory cannot; the message has its place.
    """
    for takeover in wanted.take_overs:
        with _explained(takeover):
            client.request(
                "POST", _route(takeover), {"try": 1}, _request(wanted, takeover), is_repeatable=True
            )


def take_over(client: EngineClient, wanted: StackSpec, lease_token: str) -> Iterator[str]:
    """Make volumes of the directories, and yield a sentence for each volume that is set aside.

    Raises:
        StackError: a directory was not taken over, and has its files as before.
    """
    for takeover in wanted.take_overs:
        with _explained(takeover):
            body = _request(wanted, takeover) | {"Lease": lease_token}
            answer = client.request("POST", _route(takeover), body=body)
        for aside in answer["SetAside"]:
            kept_as = f"{aside['Name']} on {aside['Node']}"
            yield f"the former data of {takeover.volume} is kept as {kept_as}"


def _store(client: EngineClient, stack: str, records: Sequence[PathRecord]) -> None:
    route = f"/stackyard/project-paths/{quote(stack, safe='')}"
    client.request("PUT", route, body={"Paths": msgspec.to_builtins(records)}, is_repeatable=True)


def _route(takeover: TakeOver) -> str:
    return f"/stackyard/volumes/{takeover.volume}/take-over"


def _request(wanted: StackSpec, takeover: TakeOver) -> Json:
    mounts = (mount for spec in wanted.services for mount in mounts_of(spec))
    own = (mount for mount in mounts if mount.get("Source") == takeover.volume)
    labels = next((mount["VolumeOptions"].get("Labels") for mount in own), None)
    return {
        "Stack": wanted.name,
        "Path": takeover.path,
        "NodeID": takeover.node_id,
        "Directory": takeover.directory,
        "IsFile": takeover.is_file,
        "Labels": labels or {},
        "Replace": takeover.replaces,
    }


@contextlib.contextmanager
def _explained(takeover: TakeOver) -> Iterator[None]:
    """Reword an error of the API, so that it begins with the mount's place in the compose file."""
    try:
        yield
    except EngineError as error:
        path = shown_path(takeover.path)
        text = f"{takeover.place}: {path} cannot take over {takeover.directory}: {error}"
        if error.status == HTTPStatus.FORBIDDEN:
            text += "; an administrator can make this one deployment"
        raise StackError(text) from None
