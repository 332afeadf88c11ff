"""Adds to the standard library what the daemons use and a Python built for old systems lacks.

The builds of conda-forge are of that kind. `main` and `netd` call this module. scripts/package also
makes it the ``sitecustomize`` of the packages' interpreter, so it imports next to nothing.
"""

import _socket
import os
import sys


def add_missing_calls() -> None:
    """Add what is missing; nothing is replaced."""
    vars(os).setdefault("MFD_CLOEXEC", 1)
    vars(os).setdefault("memfd_create", _memfd_create)
    vars(os).setdefault("copy_file_range", _copy_file_range)
    for module in (_socket, sys.modules.get("socket", _socket)):
        vars(module).setdefault("TCP_NOTSENT_LOWAT", 25)


def _memfd_create(name: str, flags: int = 1) -> int:
    import ctypes

    handle: int = ctypes.CDLL(None, use_errno=True).memfd_create(os.fsencode(name), flags)
    if handle < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return handle


def _copy_file_range(source: int, target: int, length: int, start: int, offset: int) -> int:
    import ctypes

    reading_at = ctypes.byref(ctypes.c_int64(start))
    writing_at = ctypes.byref(ctypes.c_int64(offset))
    call = ctypes.CDLL(None, use_errno=True).copy_file_range
    call.restype = ctypes.c_ssize_t
    copied: int = call(source, reading_at, target, writing_at, ctypes.c_size_t(length), 0)
    if copied < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return copied


if __name__ == "sitecustomize":
    add_missing_calls()
