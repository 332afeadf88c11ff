"""Confines work on the files of a volume to the directory of the volume.

Containers write to volumes, and archives of volumes come from other nodes, while this process reads
and writes there as root. So it does that through a mount of its own, on which the kernel follows no
symbolic links and opens no devices. The mount is in no namespace: no other process sees it,
``..`` ends at the directory, and it goes with the last descriptor. tar and rsync run in a root
directory that has nothing but the directory and the host's programs.
"""

import contextlib
import os
import re
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from cluster.errors import FailedPrecondition
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor

DIRECTORY: Final = "/volume"
"""Where programs find the directory in a `closed_host`."""

_CLOSED: Final = libc.MS_NOSYMFOLLOW | libc.MS_NODEV | libc.MS_NOSUID | libc.MS_NOEXEC
_ST_NOSYMFOLLOW: Final = 0x2000  # <linux/statfs.h>
_NEEDED: Final = ("usr", "bin", "lib", "lib64", "etc/ld.so.cache", "dev/null")
"""What programs start with."""

_ESCAPED: Final = re.compile(rb"\\([0-7]{3})")
_MOUNT_POINT_FIELD: Final = 4  # of a line of mountinfo; see proc(5)


class Extras(NamedTuple):
    """Further files that a program sees in a `closed_host`, by their path in there.

    `read` are read-only paths of the host, which are skipped if they are missing. `written` are
    writable directories of the host. `files` are contents that exist only in memory.
    """

    read: Mapping[str, Path] = {}
    written: Mapping[str, Path] = {}
    files: Mapping[str, bytes] = {}


@contextlib.contextmanager
def closed_directory(directory: Path) -> Iterator[int]:
    """Yield a descriptor of `directory`, below which no link is followed and no device opened.

    Raises:
        FailedPrecondition: the kernel is too old, or this process may not mount.
        OSError: the directory cannot be opened.
    """
    with _in_own_namespace(lambda: _open_closed(directory)) as descriptor:
        if not os.fstatvfs(descriptor).f_flag & _ST_NOSYMFOLLOW:
            raise FailedPrecondition(
                "files of volumes are only read and written on Linux 5.10 or newer, which keeps"
                f" links from leading out of them; this is {os.uname().release}"
            )
        yield descriptor


def check_mounts(directory: Path) -> None:
    """Check that `closed_directory` shows all that is below a directory.

    Raises:
        FailedPrecondition: something else is mounted there.
    """
    root = directory.resolve()
    for place in map(Path, map(os.fsdecode, _mounts())):
        if root in place.parents:
            raise FailedPrecondition(
                f"something is mounted at {place}, and would be left out: put its files into the"
                " volume itself"
            )


@contextlib.contextmanager
def closed_host(
    directory: Path, *, is_writable: bool, extras: Extras | None = None
) -> Iterator[int]:
    """Yield a mount namespace whose only data is that of `directory`, at `DIRECTORY`.

    tar and rsync need this, because the other end of a transfer decides which paths they open.

    Raises:
        FailedPrecondition: as for `closed_directory`.
    """
    change = partial(_change_root, directory, extras or Extras(), is_writable=is_writable)
    # `closed_directory` is entered only for its check that the kernel is new enough.
    with closed_directory(directory), _in_own_namespace(change) as namespace:
        yield namespace


def path_of(descriptor: int) -> str:
    """Return the path of a directory that `closed_directory` has opened."""
    return f"/proc/self/fd/{descriptor}"


def _in_own_namespace(make: Callable[[], int]) -> contextlib.AbstractContextManager[int]:
    """Return the descriptor that `make` opens in a new mount namespace; its context closes it."""

    def work() -> int:
        try:
            libc.unshare(libc.CLONE_NEWNS)
        except OSError as error:
            raise FailedPrecondition(
                f"stackd needs permission to mount to access volumes: {error.strerror}"
            ) from None
        # The host does not see the mounts that follow.
        libc.mount(None, Path("/"), libc.MS_REC | libc.MS_SLAVE)
        return make()

    with ThreadPoolExecutor(1) as thread:  # only this short-lived thread enters the namespace
        return closing_descriptor(thread.submit(work).result())


def _open_closed(directory: Path) -> int:
    _bind(directory, directory, _CLOSED)
    descriptor = os.open(directory, os.O_PATH | os.O_DIRECTORY)
    # Detach the mount now. The namespace outlives the join of its thread for a moment, and until
    # then ".." would lead out of the directory.
    try:
        libc.umount(directory, libc.MNT_DETACH)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def _change_root(directory: Path, extras: Extras, *, is_writable: bool) -> int:
    """Build the root directory of a `closed_host` and enter it; return the namespace, opened."""
    with open("/proc/thread-self/ns/mnt", "rb") as namespace:  # noqa: PTH123
        top = Path("/proc")  # exists everywhere, and hides nothing that is needed below
        libc.mount("tmpfs", top, 0, kind="tmpfs")
        for name, outside in {**{one: Path("/", one) for one in _NEEDED}, **extras.read}.items():
            inside = top / name
            inside.parent.mkdir(exist_ok=True)
            if outside.is_dir():
                inside.mkdir()
            elif outside.exists():
                inside.touch()
            else:
                continue
            _bind(outside, inside, libc.MS_RDONLY)
        for name, outside in extras.written.items():
            (top / name).mkdir()
            _bind(outside, top / name, _CLOSED)
        for name, content in extras.files.items():
            (top / name).parent.mkdir(exist_ok=True)
            (top / name).touch(mode=0o600)
            (top / name).write_bytes(content)
        inside = top / DIRECTORY.lstrip("/")
        inside.mkdir()
        _bind(directory, inside, _CLOSED | (0 if is_writable else libc.MS_RDONLY))
        # A mount cannot become read-only while a file is open for writing through it, and a program
        # that another thread is starting may have inherited one. So the root is a second mount.
        libc.mount(top, top, libc.MS_BIND | libc.MS_REC)
        libc.mount(None, top, libc.MS_REMOUNT | libc.MS_BIND | libc.MS_RDONLY)
        os.chdir(top)  # of this thread alone
        here = Path()
        libc.pivot_root(here, here)
        libc.umount(here, libc.MNT_DETACH)  # the former root
        return os.dup(namespace.fileno())


def _mounts() -> list[bytes]:
    """Return all mount points; a path with stacked mounts appears once for each."""
    lines = Path("/proc/thread-self/mountinfo").read_bytes().splitlines()
    escaped = (line.split()[_MOUNT_POINT_FIELD] for line in lines)
    return [_ESCAPED.sub(lambda octal: bytes([int(octal[1], 8)]), path) for path in escaped]


def _bind(source: Path, target: Path, flags: int) -> None:
    libc.mount(source, target, libc.MS_BIND)
    libc.mount(None, target, libc.MS_REMOUNT | libc.MS_BIND | flags)
