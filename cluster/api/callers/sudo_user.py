"""Finds the user who has started a process of root through sudo, for `authentication`."""

from pathlib import Path
from typing import Final

_VARIABLE: Final = b"SUDO_UID="


def invoking_uid(pid: int, uid: int) -> int:
    """Return the user behind a process that runs as `uid`: the one who ran sudo, or else `uid`.

    Only a process of root is believed, since other users can set any variable for themselves. sudo
    does not let a user who may run only certain commands change the variable.
    """
    if uid != 0:
        return uid
    try:
        variables = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:  # the process has ended, or is in another PID namespace
        return uid
    values = (one.removeprefix(_VARIABLE) for one in variables if one.startswith(_VARIABLE))
    try:
        return int(next(values, b"0"))
    except ValueError:
        return uid
