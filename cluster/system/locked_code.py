"""Keeps the code of programs in memory, so that they need no disk while memory is short.

``memory.min`` is not enough for that. With its multi-generational LRU, as on Debian 13, the kernel
lowers a nested group's protection to what the group uses, and so takes its code page by page.
Without CAP_IPC_LOCK, as inside LXC, little or nothing is locked.
"""

import mmap
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.system import libc

_MAP_LOCKED: Final = 0x2000  # <sys/mman.h>
_NO_FILE: Final = "0"  # the inode of other mappings


def lock_own_code() -> None:
    """Lock the pages of this program and its loaded libraries that it has used or will use."""
    lines = Path("/proc/self/maps").read_text(errors="replace").splitlines()
    mappings = [line.split()[:5] for line in lines]
    programs = {
        (device, inode)
        for _, access, _, device, inode in mappings
        if "x" in access and inode != _NO_FILE
    }
    for addresses, access, _, device, inode in mappings:
        if (device, inode) in programs and access.startswith("r-"):
            start, end = (int(address, 16) for address in addresses.split("-"))
            with suppress(OSError):
                libc.lock_on_fault(start, end - start)


def lock_program(pid: int, limit_bytes: int) -> mmap.mmap | None:
    """Lock the whole program of another process until the result is closed.

    Return None if that is not allowed, the process has ended, or its program is over the limit.
    """
    with suppress(OSError), Path(f"/proc/{pid}/exe").open("rb") as program:
        size_bytes = os.fstat(program.fileno()).st_size
        if size_bytes <= limit_bytes:
            flags = mmap.MAP_SHARED | _MAP_LOCKED
            return mmap.mmap(program.fileno(), size_bytes, flags, mmap.PROT_READ)
    return None
