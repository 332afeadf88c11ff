"""Finds the directories of a container's control groups, in version 1 or 2."""

from collections.abc import Mapping
from typing import Final, NamedTuple

UNIFIED: Final = ""
"""Stands for all controllers of version 2, as in ``/proc/PID/cgroup``."""


class GroupMount(NamedTuple):
    """Where a hierarchy is mounted, and which of its groups is the top directory there."""

    directory: str
    top: str


def group_mounts(mountinfo: str) -> dict[str, GroupMount]:
    """Return the mounted hierarchies by controller, from the text of ``/proc/self/mountinfo``."""
    mounts: dict[str, GroupMount] = {}
    for line in mountinfo.splitlines():
        place, _, system = line.partition(" - ")
        kind, _, options = system.partition(" ")
        if kind not in {"cgroup", "cgroup2"}:
            continue
        top, directory = place.split()[3:5]
        keys = [UNIFIED] if kind == "cgroup2" else options.split()[-1].split(",")
        for key in keys:
            mounts.setdefault(key, GroupMount(directory, top))
    return mounts


def group_directories(
    mounts: Mapping[str, GroupMount], groups: str, container_id: str
) -> dict[str, str]:
    """Return the directories of a container's control groups by controller.

    Args:
        mounts: the result of `group_mounts`.
        groups: the text of ``/proc/PID/cgroup`` for a process of the container. It may be in a
            group below the container's, as with systemd in a container.
        container_id: the container's, which is in the name of its group.
    """
    found = {}
    for line in groups.splitlines():
        _, controllers, path = line.split(":", 2)
        for controller in controllers.split(","):
            if (mount := mounts.get(controller)) is not None:
                before, its_id, after = path.partition(container_id)
                own = before + its_id + after.partition("/")[0]
                below = own.removeprefix(mount.top) if mount.top != "/" else own
                found[controller] = f"{mount.directory}/{below.lstrip('/')}"
    return found
