"""Creates, removes and enters network namespaces.

A named namespace is a file in /run/netns, as with `ip netns`, so it outlives every process. A
socket stays in the namespace of the thread that created it, so a thread enters a namespace only
briefly.
"""

import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from cluster.system import libc

NAMESPACES: Final = Path("/run/netns")


def names(prefix: str) -> set[str]:
    """Return the names of namespaces with a prefix."""
    if not NAMESPACES.is_dir():
        return set()
    return {path.name for path in NAMESPACES.iterdir() if path.name.startswith(prefix)}


def exists(name: str) -> bool:
    """Return whether a namespace of that name exists; a file without a mount does not count."""
    path = NAMESPACES / name
    try:
        return path.stat().st_dev != NAMESPACES.stat().st_dev
    except FileNotFoundError:
        return False


def identity(name: str) -> tuple[int, int]:
    """Return an identity that a later namespace of the same name does not have; zeros if none."""
    try:
        about = (NAMESPACES / name).stat()
    except FileNotFoundError:
        return (0, 0)
    return (about.st_dev, about.st_ino)


def create(name: str) -> None:
    """Create a named namespace, in place of what a reboot or an interruption has left.

    Raises:
        OSError: the process is not root.
    """
    if not NAMESPACES.is_dir():
        NAMESPACES.mkdir(parents=True)
        NAMESPACES.chmod(0o755)  # as `ip netns` does, whatever the umask
    remove(name)
    path = NAMESPACES / name
    path.touch(exist_ok=False)

    def bind() -> None:
        libc.unshare(libc.CLONE_NEWNET)
        libc.mount("/proc/thread-self/ns/net", path, libc.MS_BIND)

    try:
        in_thread(bind)
    except BaseException:
        path.unlink()
        raise


def remove(name: str) -> None:
    """Remove a namespace's name; it ends with the last socket and process in it."""
    path = NAMESPACES / name
    with suppress(OSError):  # only the file may be left
        libc.umount(path, libc.MNT_DETACH)
    path.unlink(missing_ok=True)


@contextmanager
def inside(name: str) -> Iterator[None]:
    """Run the context with the calling thread in a namespace; "" is the one that it is in."""
    if not name:
        yield
        return
    with libc.in_network_namespace(NAMESPACES / name):
        yield


def write_sysctls(name: str, values: dict[tuple[str, ...], int]) -> None:
    """Set kernel parameters in a namespace, if they differ; a key is the path below /proc/sys."""
    with inside(name):
        for key, value in values.items():
            path = Path("/proc/sys", *key)
            if path.read_text().strip() != str(value):
                path.write_text(str(value))


def write_device_setting(name: str, device: str, setting: str, value: int) -> None:
    """Write a file of /sys/class/net in a namespace, through a sysfs that is attached nowhere."""
    with inside(name), ExitStack() as opened:
        root = libc.open_detached_mount("sysfs")
        opened.callback(os.close, root)
        file = os.open(f"class/net/{device}/{setting}", os.O_WRONLY, dir_fd=root)
        opened.callback(os.close, file)
        os.write(file, str(value).encode())


def in_thread[T](act: Callable[[], T]) -> T:
    """Run a function in a thread of its own, which may change its namespaces."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(act).result()
