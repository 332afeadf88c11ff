"""Calls the functions of the C library that Python lacks; no other module of the daemon loads it.

That includes `memfd_create` and `copy_file_range`, because the interpreter of the packages is built
for systems that are older than these calls. A call that fails raises `OSError`.
"""

import ctypes
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

# <sched.h>
CLONE_NEWNS: Final = 0x20000
CLONE_NEWNET: Final = 0x40000000

# <sys/mount.h>
MS_RDONLY: Final = 1
MS_NOSUID: Final = 2
MS_NODEV: Final = 4
MS_NOEXEC: Final = 8
MS_REMOUNT: Final = 32
MS_NOSYMFOLLOW: Final = 256
MS_BIND: Final = 4096
MS_REC: Final = 16384
MS_SLAVE: Final = 1 << 19
MNT_DETACH: Final = 2
UMOUNT_NOFOLLOW: Final = 8

# <malloc.h>
M_MMAP_THRESHOLD: Final = -3
M_ARENA_MAX: Final = -8

# The system calls of the mount API of Linux 5.2, which older C libraries do not wrap.
_FSOPEN: Final = 430
_FSCONFIG: Final = 431
_FSMOUNT: Final = 432
_FSCONFIG_CMD_CREATE: Final = 6

_OPENAT2: Final = 437  # of Linux 5.6
_RESOLVE_IN_ROOT: Final = 0x10

_FAN_MARK_ADD: Final = 1
_MLOCK_ONFAULT: Final = 1
_CLOEXEC: Final = 1  # the same for fsopen, fsmount and memfd_create
_AT_FDCWD: Final = -100
_RENAME_EXCHANGE: Final = 2
_PUNCH_HOLE: Final = 0x03  # FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE
_SYNC_FILE_RANGE_WRITE: Final = 2
_STATFS_WORDS: Final = 32  # more than `struct statfs` has; its first word is the type
_TIMEX_BYTES: Final = 256  # more than `struct timex` has

_library = ctypes.CDLL(None, use_errno=True)


def unshare(flags: int) -> None:
    """Give the calling thread new namespaces."""
    _checked(_library.unshare(flags))


def setns(namespace: int, kind: int) -> None:
    """Move the calling thread into an opened namespace."""
    _checked(_library.setns(namespace, kind))


@contextmanager
def in_network_namespace(path: Path) -> Iterator[None]:
    """Run the context with the calling thread in the network namespace of a file."""
    with Path("/proc/thread-self/ns/net").open("rb", buffering=0) as back:
        with path.open("rb", buffering=0) as target:
            setns(target.fileno(), CLONE_NEWNET)
        try:
            yield
        finally:
            setns(back.fileno(), CLONE_NEWNET)


def mount(
    source: Path | str | None,
    target: Path,
    flags: int,
    *,
    kind: str | None = None,
    options: str | None = None,
) -> None:
    """Make or change a mount; `kind` is the type of a new file system."""
    result = _library.mount(
        _text(source), _text(target), _text(kind), ctypes.c_ulong(flags), _text(options)
    )
    _checked(result, target)


def umount(target: Path, flags: int) -> None:
    """Remove the topmost mount at a path."""
    _checked(_library.umount2(_text(target), flags), target)


def open_detached_mount(kind: str) -> int:
    """Mount a new file system nowhere, and return a descriptor of its root."""
    context = _checked(_library.syscall(_FSOPEN, _text(kind), _CLOEXEC))
    try:
        _checked(_library.syscall(_FSCONFIG, context, _FSCONFIG_CMD_CREATE, None, None, 0))
        return _checked(_library.syscall(_FSMOUNT, context, _CLOEXEC, 0))
    finally:
        os.close(context)


def open_in_root(root: int, path: str) -> int:
    """Return an `O_PATH` descriptor of a path, as if the open directory `root` were the root."""
    how = (ctypes.c_uint64 * 3)(os.O_PATH | os.O_CLOEXEC, 0, _RESOLVE_IN_ROOT)
    size = ctypes.c_size_t(ctypes.sizeof(how))
    return _checked(_library.syscall(_OPENAT2, root, _text(path), how, size))


def pivot_root(new_root: Path, put_old: Path) -> None:
    """Change the root mount of the calling thread's mount namespace."""
    _checked(_library.pivot_root(_text(new_root), _text(put_old)), new_root)


def exchange(first: Path, second: Path) -> None:
    """Exchange two paths in one step."""
    result = _library.renameat2(_AT_FDCWD, _text(first), _AT_FDCWD, _text(second), _RENAME_EXCHANGE)
    _checked(result, first)


def syncfs(descriptor: int, path: Path | None = None) -> None:
    """Write the file system of an open file to its disk; an error names `path`."""
    _checked(_library.syncfs(descriptor), path)


def start_writeback(descriptor: int, offset: int, length: int) -> None:
    """Begin to write a range of a file to its disk, so that a later sync has less to wait for."""
    span = ctypes.c_int64(offset), ctypes.c_int64(length)
    _checked(_library.sync_file_range(descriptor, *span, _SYNC_FILE_RANGE_WRITE))


def punch_hole(descriptor: int, offset: int, length: int) -> None:
    """Free a range of a file, which keeps its size."""
    span = ctypes.c_int64(offset), ctypes.c_int64(length)
    _checked(_library.fallocate(descriptor, _PUNCH_HOLE, *span))


def copy_file_range(source: int, target: int, length: int, start: int, offset: int) -> int:
    """Copy up to `length` bytes from `start` in one file to `offset` in another; count them."""
    reading_at = ctypes.byref(ctypes.c_int64(start))
    writing_at = ctypes.byref(ctypes.c_int64(offset))
    call = _library.copy_file_range
    call.restype = ctypes.c_ssize_t
    return _checked(call(source, reading_at, target, writing_at, ctypes.c_size_t(length), 0))


def file_system_type(descriptor: int) -> int:
    """Return the magic number of the file system of an open file."""
    facts = (ctypes.c_long * _STATFS_WORDS)()
    _checked(_library.fstatfs(descriptor, facts))
    return int(facts[0])


def fanotify_init(flags: int) -> int:
    """Return the descriptor of a new group of fanotify(7), from which its events are read."""
    return _checked(_library.fanotify_init(flags, os.O_RDONLY))


def fanotify_mark(group: int, mask: int, directory: int) -> None:
    """Have a group get the events of an open directory that `mask` names."""
    _checked(_library.fanotify_mark(group, _FAN_MARK_ADD, ctypes.c_uint64(mask), directory, None))


def open_by_handle(mount: int, handle: bytes) -> int:
    """Return an `O_PATH` descriptor for a `struct file_handle`; `mount` is a file on its disk."""
    return _checked(_library.open_by_handle_at(mount, handle, os.O_PATH | os.O_CLOEXEC))


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory, which started programs do not inherit."""
    return _checked(_library.memfd_create(_text(name), _CLOEXEC))


def clock_state() -> int:
    """Return the state of the kernel's clock, as adjtimex(2) does; -1 if it may not be read."""
    settings = ctypes.create_string_buffer(_TIMEX_BYTES)  # with all zeros, the call only reads
    return int(_library.adjtimex(settings))


def mallopt(setting: int, value: int) -> None:
    """Change a setting of glibc's heap; with another C library, do nothing."""
    if hasattr(_library, "mallopt"):
        _library.mallopt(setting, value)


def malloc_trim() -> None:
    """Return the free memory in glibc's heap to the system; with another C library, do nothing."""
    if hasattr(_library, "malloc_trim"):
        _library.malloc_trim(0)


def lock_on_fault(address: int, length: int) -> None:
    """Keep the pages of a range in memory once they are used; an old C library does nothing."""
    if hasattr(_library, "mlock2"):
        _checked(_library.mlock2(ctypes.c_void_p(address), ctypes.c_size_t(length), _MLOCK_ONFAULT))


def _text(value: Path | str | None) -> bytes | None:
    return None if value is None else os.fsencode(value)


def _checked(result: int, path: Path | None = None) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), None if path is None else str(path))
    return result
