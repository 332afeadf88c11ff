"""Recognizes the common settings that only look like access to a node, for `token_policy`.

A deploy token needs no permission for them. Each function accepts exact spellings only, so any
other form of the same setting still needs its permission.
"""

import re
from typing import Final

from cluster.model.services.container import BindOptions, Driver, Mount

USUAL_CAPABILITIES: Final = frozenset({
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE",
    "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
})  # fmt: skip
"""The engine gives these to every container. Hardened files drop all, and add some back."""

USUAL_RUNTIME: Final = "runc"

_PUBLIC_PATH: Final = re.compile(
    r"/etc/localtime|/etc/timezone|/usr/share/zoneinfo(/[A-Za-z0-9_+-]+)*"
    r"|/etc/ssl/certs/ca-certificates\.crt"
)
"""The time zones and the trusted authorities. Only root can replace these paths by other links."""

_PLAIN_BINDS: Final = (None, BindOptions(), BindOptions(propagation="rprivate"))
_TMPFS_OPTION: Final = re.compile(
    r"(size|uid|gid|mode|nr_inodes)=[0-9]+[kmgKMG%]?|no(exec|suid|dev)"
)


def is_public_path(path: str) -> bool:
    """Whether a path of the nodes has only what everybody may read."""
    return _PUBLIC_PATH.fullmatch(path) is not None


def is_public_bind(mount: Mount) -> bool:
    """Whether a mount is a bind mount of a public path, which may be writable."""
    is_plain = mount.type == "bind" and mount.bind_options in _PLAIN_BINDS
    return is_plain and is_public_path(mount.source)


def is_plain_storage(driver: Driver) -> bool:
    """Whether a volume's driver makes an ordinary volume, or one in memory."""
    if driver.name not in {"", "local"}:
        return False
    options = dict(driver.options or {})
    if not options:
        return True
    words = options.pop("o", "").split(",")
    has_known_words = all(_TMPFS_OPTION.fullmatch(word) for word in words if word)
    return has_known_words and options == {"type": "tmpfs", "device": "tmpfs"}
