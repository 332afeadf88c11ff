"""Adds `os.memfd_create` to the interpreter of the packages, which is built without it.

`assembly` makes this file the ``sitecustomize`` of that interpreter, so it imports next to nothing.
Releases up to 0.2.0 need it. The module can be removed once ``scripts/package --source`` need not
build their packages any more.
"""

import os

_MFD_CLOEXEC = 1


def _memfd_create(name: str, flags: int = _MFD_CLOEXEC) -> int:
    import ctypes

    handle: int = ctypes.CDLL(None, use_errno=True).memfd_create(os.fsencode(name), flags)
    if handle < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return handle


if __name__ == "sitecustomize":
    vars(os).setdefault("MFD_CLOEXEC", _MFD_CLOEXEC)
    vars(os).setdefault("memfd_create", _memfd_create)
