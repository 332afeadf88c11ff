"""Exchanges, syncs and removes the directories with the files of the local engine's volumes.

All functions block. The executor and the transfers of volumes use them.
"""

import contextlib
import errno
import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from cluster.errors import Unavailable
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor, open_directory

ENVIRONMENT: Final = {"PATH": os.defpath, "LC_ALL": "C"}
"""Of the programs that work on volumes."""

_COPIED_ATTRIBUTES: Final = ("user.", "system.posix_acl_")
_SHOWN_ERROR_BYTES: Final = 300  # rm may print a line for each file


def exchange(first: Path, second: Path) -> None:
    """Exchange two directories in one step.

    Raises:
        OSError: the file system cannot do it.
    """
    libc.exchange(first, second)


def can_rename(source: Path, target: Path) -> bool:
    """Whether files can be renamed from one directory to another, which takes one mount."""
    try:
        # The kernel compares the mounts before it refuses these names.
        os.rename(f"{source}/.", f"{target}/.")  # noqa: PTH104 - a Path drops the dot
    except OSError as error:
        if error.errno == errno.EXDEV:
            return False
    return source.stat().st_dev == target.stat().st_dev  # they differ for subvolumes of btrfs


@contextlib.contextmanager
def held_open(directory: Path) -> Iterator[Path]:
    """Yield a path that leads to a directory whatever takes its name; a link there is refused."""
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
    with closing_descriptor(os.open(directory, flags)) as descriptor:
        yield lasting_path(descriptor)


def lasting_path(descriptor: int) -> Path:
    """Return a path of an open directory that child processes can use too."""
    return Path("/proc/self").resolve() / "fd" / str(descriptor)


def copy_access(source: Path, target: Path) -> None:
    """Give a directory the owner, mode, ACLs and user's attributes of another one."""
    status = source.stat()
    os.chown(target, status.st_uid, status.st_gid)
    with contextlib.suppress(OSError):  # not every file system has attributes
        for name in os.listxattr(target):
            if name.startswith(_COPIED_ATTRIBUTES):
                os.removexattr(target, name)
        for name in os.listxattr(source):
            if name.startswith(_COPIED_ATTRIBUTES):
                os.setxattr(target, name, os.getxattr(source, name))
    target.chmod(stat.S_IMODE(status.st_mode))


def write_out(directory: Path) -> None:
    """Write the file system of a directory to its disk.

    Raises:
        OSError: something could not be written.
    """
    with open_directory(directory) as descriptor:
        libc.syncfs(descriptor, directory)


def remove_tree(path: Path) -> None:
    """Remove a directory with everything in it, if it exists.

    Raises:
        Unavailable: something in it cannot be removed.
    """
    # not shutil.rmtree, which fails where containers have made a thousand directories in each other
    done = subprocess.run(
        ("rm", "-rf", "--", path), stderr=subprocess.PIPE, env=ENVIRONMENT, check=False
    )
    if done.returncode:
        reason = done.stderr[:_SHOWN_ERROR_BYTES].decode(errors="replace")
        raise Unavailable(f"cannot remove {path}: {reason}")
