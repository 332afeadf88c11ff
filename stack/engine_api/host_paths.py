"""Decides which bind mounts hold data; the client and the managers share these rules.

A writable bind mount keeps a service on its node. That does not apply to the host's own files,
such as the engine's socket, or to paths that a service declares to be the same on all nodes.
"""

import posixpath
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

SAME_PATHS_LABEL: Final = "com.stackyard.same-paths"
"""On a service: a JSON list of the sources of its bind mounts that are the same on all nodes."""

HELD_PATHS_LABEL: Final = "com.stackyard.held-paths"
"""On a service: a JSON object from bind sources to the ID of the node that has their files.

All tasks run on that node, even replicas and tasks that only read, until the cluster records
another node for the path.
"""

PATH_LABEL: Final = "com.stackyard.project-path"
"""On a volume: the path of a project that it stands for, relative to the project's directory."""

DIRECTORY_LABEL: Final = "com.stackyard.directory"
"""On a volume of a node's engine: the directory that it was made to take over in place.

It is for those who look at the engine. Nothing is decided by it, and nodes do not report it.
"""


PLACEHOLDERS: Final = frozenset({".gitkeep", ".gitignore", ".keep"})
"""The names of files that only keep a directory in git."""

_OF_THE_HOST: Final = (
    *("/dev", "/proc", "/sys", "/run", "/var/run"),
    *("/etc/localtime", "/etc/timezone", "/etc/machine-id", "/lib/modules"),
)
_FILLED_BY_THE_HOST: Final = frozenset(
    {"/", "/tmp", "/var/tmp", "/var/log", "/var/lib/docker", "/var/lib/docker/containers"}  # noqa: S108
)
"""These as a whole are no service's data, although a directory in them may be."""

_OF_EVERY_SYSTEM: Final = (
    "/bin", "/boot", "/lib", "/lib64", "/sbin", "/usr/bin", "/usr/lib", "/usr/libexec", "/usr/sbin",
    "/usr/local/bin", "/usr/share/ca-certificates", "/usr/share/fonts", "/usr/share/zoneinfo",
    "/etc/group", "/etc/hostname", "/etc/hosts", "/etc/os-release", "/etc/passwd", "/etc/pki",
    "/etc/resolv.conf", "/etc/ssl/certs", "/var/log/journal",
)  # fmt: skip
"""Every host has files of its own in these, and users often mount them without ``:ro``."""

_WHOLE_OF_EVERY_SYSTEM: Final = frozenset({"/etc", "/usr", "/var", "/var/lib/docker/volumes"})
"""The same, but a directory in one of these may be a service's data."""

_SETTINGS: Final = (".cfg", ".cnf", ".conf", ".env", ".ini", ".sh", ".toml", ".yaml", ".yml")
"""The endings of files that a host's owner writes, even if their mount lacks ``:ro``."""


def normal_path(path: str) -> str:
    """Return an absolute path in the one spelling in which paths are compared."""
    return posixpath.normpath("/" + path.lstrip("/"))


def is_within(path: str, directory: str) -> bool:
    """Whether a normal path is a directory or lies below it."""
    return path == directory or path.startswith(directory.rstrip("/") + "/")


def overlap(one: str, other: str) -> bool:
    """Whether two normal paths have files in common."""
    return is_within(one, other) or is_within(other, one)


def may_hold_data(path: str) -> bool:
    """Whether a normal path can hold a service's data, as opposed to the host's own files."""
    is_of_host = path in _FILLED_BY_THE_HOST or any(is_within(path, one) for one in _OF_THE_HOST)
    return not is_of_host and not path.endswith(".sock")


def is_of_system(path: str) -> bool:
    """Whether every host has files of its own at a normal path."""
    return path in _WHOLE_OF_EVERY_SYSTEM or any(is_within(path, one) for one in _OF_EVERY_SYSTEM)


def is_settings_file(path: str) -> bool:
    """Whether a path is named like a file that no container writes."""
    return path.endswith(_SETTINGS)


def same_paths_in(labels: Mapping[str, str] | None) -> frozenset[str]:
    """Return the paths that a service with these labels finds on all nodes.

    Raises:
        msgspec.DecodeError: the label holds something else than a list of paths.
    """
    text = (labels or {}).get(SAME_PATHS_LABEL)
    return frozenset(map(normal_path, msgspec.json.decode(text, type=list[str]) if text else ()))


def same_paths_labels(paths: Iterable[str]) -> dict[str, str]:
    """Return the labels of a service that finds these paths on all nodes."""
    listed = sorted(set(paths))
    return {SAME_PATHS_LABEL: msgspec.json.encode(listed).decode()} if listed else {}


def held_paths_in(labels: Mapping[str, str] | None) -> Mapping[str, str]:
    """Return the node IDs by path from `HELD_PATHS_LABEL`; {} if it is missing or invalid."""
    text = (labels or {}).get(HELD_PATHS_LABEL)
    try:
        return msgspec.json.decode(text, type=dict[str, str]) if text else {}
    except msgspec.DecodeError:  # a stored label may be invalid
        return {}


def held_paths_labels(nodes: Mapping[str, str]) -> dict[str, str]:
    """Return the label that ties a service to the nodes of these paths; {} for no paths."""
    return {HELD_PATHS_LABEL: msgspec.json.encode(nodes, order="sorted").decode()} if nodes else {}
