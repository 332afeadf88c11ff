"""Reads which mounts are paths of the project, and ``x-stack`` of a mount.

`stack.project_files` decides what becomes of such a path.
"""

import posixpath
from typing import Final

from stack.compose.reader import Reader
from stack.compose.tree import Mark, Scalar
from stack.compose.types import ProjectPath
from stack.compose.volume_keys import VOLUME_KEYS, volume_keys
from stack.engine_api.host_paths import is_within, normal_path

SAME: Final = "same_on_all_nodes"
_HOST_PATH: Final = "host_path"


def mounted_path(mark: Mark, mount: Reader, directory: str) -> ProjectPath | None:
    """Return the path of the project in `directory` that a mount names, if it does.

    Raises:
        ComposeError: a key of ``x-stack`` means nothing at this mount.
    """
    keys, kind, source = mount.below("x-stack"), mount.string("type"), mount.get("source")
    is_relative = isinstance(source, Scalar) and source.is_relative
    path = normal_path(mount.string("source"))
    is_own = kind == "bind" and (is_relative or (directory != "/" and is_within(path, directory)))
    given = [key for key in keys.node.entries if key in VOLUME_KEYS]
    if given and kind == "volume":
        raise keys.fail(given[0], "has no effect at a mount: write it at the top-level volume")
    keys.only(SAME, _HOST_PATH, *(VOLUME_KEYS if is_own or given else ()))
    for key in (SAME, _HOST_PATH):
        if keys.has(key) and kind != "bind":
            raise keys.fail(key, "is only for a bind mount: remove it")
    is_on_hosts = keys.boolean(_HOST_PATH)
    given += [_HOST_PATH] * (is_on_hosts is False)
    if given and not is_own:
        raise keys.fail(given[0], "is only for a relative path, such as ./data: remove it")
    if given and (is_on_hosts or keys.boolean(SAME)):
        other = _HOST_PATH if is_on_hosts else SAME
        raise keys.fail(given[0], f"is not for a path on the hosts: remove it, or {other}")
    if not is_own:
        return None
    role, policy = volume_keys(mount, SAME, _HOST_PATH)
    return ProjectPath(
        source=path,
        mark=mark,
        key=mount.path,
        is_relative=is_relative,
        is_on_hosts=is_on_hosts,
        must_exist=mount.below("bind").boolean("create_host_path") is False,
        role=role,
        policy=policy,
    )


def device_path(volume: Reader, directory: str) -> ProjectPath | None:
    """Return the path of the project that a volume stands for by ``o: bind`` and ``device``."""
    options = volume.below("driver_opts")
    device = options.get("device")
    is_bind = options.string("o").replace(" ", "") in {"bind", "rbind", "bind,rw", "rw,bind"}
    if (
        not is_bind
        or volume.string("driver") not in {"", "local"}
        or not isinstance(device, Scalar)
    ):
        return None
    if not device.is_relative and not device.text.startswith("."):
        return None
    role, policy = volume_keys(volume)
    source = normal_path(posixpath.join(directory, device.text))
    key = f"{options.path}.device"
    return ProjectPath(source=source, mark=device.mark, key=key, role=role, policy=policy)
