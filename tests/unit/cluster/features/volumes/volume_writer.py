"""A process that changes a volume in all the ways that programs have, for the tests of mirrors.

Run as a program, it changes the directory of its first argument at random until it is killed.
"""

import contextlib
import ctypes
import mmap
import os
import platform
import random
import shutil
import struct
import sys
import time
from pathlib import Path

PAGE = 4096
_IO_SETUP, _IO_SUBMIT, _IO_GETEVENTS = {"x86_64": (206, 209, 208)}.get(
    platform.machine(), (0, 2, 4)
)
_libc = ctypes.CDLL(None)
_context = ctypes.c_ulong()


def write_unseen(file: int, data: bytes) -> None:
    """Write by Linux's asynchronous I/O, as MySQL does; the kernel makes no event of it."""
    if not _context.value:
        assert _libc.syscall(_IO_SETUP, 1, ctypes.byref(_context)) == 0
    buffer = ctypes.create_string_buffer(data)
    fields = struct.pack("=16xHhIQQq16x", 1, 0, file, ctypes.addressof(buffer), len(data), 0)
    request = ctypes.create_string_buffer(fields)
    requests = (ctypes.c_void_p * 1)(ctypes.addressof(request))
    one = ctypes.c_long(1)
    assert _libc.syscall(_IO_SUBMIT, _context, one, requests) == 1
    assert _libc.syscall(_IO_GETEVENTS, _context, one, one, (ctypes.c_char * 32)(), None) == 1


def mapped(path: Path) -> mmap.mmap:
    """Map a file for writing, and keep no descriptor of it."""
    with path.open("r+b") as file:
        return mmap.mmap(file.fileno(), 0, trackfd=False)


class Writer:
    """Changes a few names, so that they meet often."""

    def __init__(self, root: Path, rng: random.Random) -> None:
        self.root = root
        self.rng = rng
        self.files: list[int] = []
        self.mappings: list[mmap.mmap] = []

    def change(self) -> None:
        rng = self.rng
        one, other = (
            self.root.joinpath(*rng.choices("abc", k=rng.randint(0, 2)), rng.choice("abcxyz"))
            for _ in range(2)
        )

        def write(path: Path) -> None:
            """A file never becomes empty, as a store through its mapping would end a process."""
            data = rng.randbytes(rng.choice((9, PAGE)))
            with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT), "wb") as file:
                file.write(data)
                file.truncate()

        def write_through_memory() -> None:
            rng.choice(self.mappings)[:4] = rng.randbytes(4)

        def write_through_a_passing_link() -> None:
            os.link(one, other)
            write(other)
            other.unlink()

        def go_away_and_back() -> None:
            one.rename(self.root / "away")
            time.sleep(0.002)
            (self.root / "away").rename(one)

        actions = (
            *[lambda: write(one)] * 5,
            *[lambda: one.parent.mkdir(parents=True)] * 3,
            *[lambda: one.rename(other)] * 2,
            *[lambda: write_unseen(rng.choice(self.files), rng.randbytes(9))] * 2,
            *[write_through_memory] * 2,
            one.unlink,
            one.read_bytes,
            lambda: one.parent != self.root and rng.random() < 0.3 and shutil.rmtree(one.parent),
            lambda: rng.random() < 0.5 and os.link(one, other),
            lambda: rng.random() < 0.2 and write_through_a_passing_link(),
            lambda: one.chmod(rng.choice((0o755, 0o700))),
            lambda: os.setxattr(one.parent, "user.note", rng.randbytes(2)),
            lambda: self.files.append(os.open(one, os.O_WRONLY)),
            lambda: self.mappings.append(mapped(one)),
            lambda: len(self.files) > 3 and os.close(self.files.pop(0)),
            lambda: len(self.mappings) > 3 and self.mappings.pop(0).close(),
            go_away_and_back,
        )
        with contextlib.suppress(OSError, IndexError, ValueError):
            rng.choice(actions)()


if __name__ == "__main__":
    writer = Writer(Path(sys.argv[1]), random.Random(sys.argv[2]))
    print(flush=True)
    while True:
        writer.change()
        time.sleep(0.001)
