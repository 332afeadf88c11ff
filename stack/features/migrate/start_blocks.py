"""Keeps those old containers from starting that the removal of their networks does not stop.

With ``network_mode: none`` or ``host``, ``docker compose start`` would run such a container beside
its task, on the same data. The engine has no setting against that. But it writes the file
``hostname`` in a container's directory at each start, and fails if a link leads that file nowhere.
Its error shows the link's target.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from stack.engine.connection import Connection
from stack.features.migrate.record import Record, sync_directory

_NOWHERE: Final = "a stack has replaced this container: see 'stack migrate --undo'/hostname"


def block_starts(engine: Connection, record: Record) -> None:
    """Keep the stopped containers that have none of the removed networks from starting."""
    removed = {network["Name"] for network in record.networks}
    ids = (one.id for one in record.containers if removed.isdisjoint(one.networks))
    for path in _host_name_files(engine, ids):
        path.unlink(missing_ok=True)
        path.symlink_to(_NOWHERE)
        sync_directory(path.parent)


def allow_starts(engine: Connection, record: Record) -> None:
    """Undo `block_starts`."""
    for path in _host_name_files(engine, (one.id for one in record.containers)):
        if path.is_symlink():
            path.unlink()
            sync_directory(path.parent)


def _host_name_files(engine: Connection, ids: Iterable[str]) -> list[Path]:
    """Return the places of that file, for those containers that still exist."""
    root = Path(engine.request("GET", "/info")["DockerRootDir"], "containers")
    return [root / one / "hostname" for one in ids if (root / one).is_dir()]
