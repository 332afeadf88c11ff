"""Finds out whether an inspected container may still be setting up its storage.

Images of databases set an empty volume up with a temporary server, which runs their init scripts
and is then stopped. It passes the usual health checks, but it listens only on a Unix socket or on
loopback. So a container that exposes a TCP port is ready when it listens on another address.

All functions block.
"""

import os
import re
from datetime import datetime
from pathlib import Path
from typing import Final

from cluster.executor.ports.tcp_sockets import listeners
from cluster.model.spec_struct import Json

_NOT_FOR_DATA: Final = re.compile(r"(/var)?/(tmp|run|log|cache|dev)(/|$)")
_SCRIPTS: Final = "root/docker-entrypoint-initdb.d"
_ENTRYPOINT: Final = re.compile(rb"(/usr)?(/bin/)?(ba)?sh\0[^\0]{0,99}-entrypoint")
_ENGINE_INIT: Final = b"/sbin/docker-init\0"
_TICK_S: Final = 0.02  # the times of files lag behind the clock


def has_empty_storage(inspected: Json) -> bool:
    """Whether a container writes to an empty directory, or to a volume that was made for it."""
    created_s = datetime.fromisoformat(inspected["Created"]).timestamp()
    return any(_is_empty(one, created_s) for one in storage_of(inspected))


def may_be_initialising(inspected: Json) -> bool:
    """Whether a temporary server may run, as it does again after an interrupted first start."""
    may_set_up = bool(storage_of(inspected)) or has_init_scripts(inspected)
    return may_set_up and is_not_listening(inspected)


def has_init_scripts(inspected: Json) -> bool:
    """Whether a running container has the directory for init scripts, as official databases do."""
    return os.path.lexists(Path(f"/proc/{inspected['State']['Pid']}", _SCRIPTS))


def runs_init_scripts(inspected: Json) -> bool:
    """Whether an official image's entrypoint has yet to start the real server; raises `OSError`."""
    is_script = _ENTRYPOINT.match(_command_line(inspected["State"]["Pid"])) is not None
    return is_script and has_init_scripts(inspected) and is_not_listening(inspected)


def is_not_listening(inspected: Json) -> bool:
    """Whether a running container exposes a TCP port, but takes no connections from outside."""
    ports = (one.partition("/") for one in inspected["Config"].get("ExposedPorts") or ())
    exposed = {number for number, _, protocol in ports if protocol in ("", "tcp")}
    if not exposed or not inspected["State"]["Running"]:
        return False
    try:
        sockets = listeners(inspected["State"]["Pid"])
    except OSError:  # it has just ended
        return False
    listening = {str(one.port) for one in sockets if not one.address.is_loopback}
    is_on_host = inspected["HostConfig"].get("NetworkMode") == "host"
    return not (listening & exposed if is_on_host else listening)


def storage_of(inspected: Json) -> list[Json]:
    """Return the writable mounts that may hold data."""
    in_memory = inspected["HostConfig"].get("Tmpfs") or ()  # those with options
    mounts = [*(inspected["Mounts"] or ()), *({"RW": True, "Destination": at} for at in in_memory)]
    return [one for one in mounts if one["RW"] and not _NOT_FOR_DATA.match(one["Destination"])]


def _command_line(pid: int) -> bytes:
    """Return the command of a container's main process, which ``init: true`` makes the second."""
    command = Path(f"/proc/{pid}/cmdline").read_bytes()
    if not command:
        raise ProcessLookupError(pid)
    children = Path(f"/proc/{pid}/task/{pid}/children")  # not every kernel has this file
    if command.startswith(_ENGINE_INIT) and children.exists():
        first = children.read_text().partition(" ")[0]
        if not first:
            raise ProcessLookupError(pid)
        return _command_line(int(first))
    return command


def _is_empty(mount: Json, created_s: float) -> bool:
    if not (source := mount.get("Source")):  # a tmpfs, or a driver's volume that is not mounted
        return True
    try:
        if mount["Type"] == "volume" and Path(source).parent.stat().st_mtime > created_s - _TICK_S:
            return True  # it has only the files of the image or the project
        with os.scandir(source) as entries:
            return all(one.name.startswith((".", "lost+found")) for one in entries)
    except OSError as error:
        return not isinstance(error, NotADirectoryError)
