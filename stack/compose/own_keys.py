"""Checks that our own keys (``x-stack`` and others) are in the right place and spelled correctly.

Compose ignores every ``x-`` key, so a mistake in one would leave a port open or a volume without
backups. `stack.compose.structure` asks here about each such key at any level; the column `own` of
the key table says which are valid there. All other extension keys are the user's.

The tables say which keys exist inside ours. The readers refuse all others, and
`stack.check.editor_schema` gives the types and descriptions to editors.
"""

import re
from collections.abc import Iterable
from typing import Final

from stack.compose.keys import (
    BOOLEAN,
    DURATION,
    INTEGER,
    ROOT,
    TEXT,
    WORDS,
    Key,
    described,
    fields,
)
from stack.compose.tree import Mapping, Node, Scalar, Sequence, fail, to_plain
from stack.engine_api.backup_policy import FORMER_KEYS, MAX_BACKUPS, MAX_KEEP_DAYS, BackupPolicy
from stack.engine_api.well_known import SCRATCH, SHARED

SAME: Final = "same_on_all_nodes"
HOST_PATH: Final = "host_path"

_USUAL: Final = BackupPolicy()

ROUTE_KEYS: Final = {
    "name": described(TEXT, "The address, as DOMAIN[:PORT][/PATH]."),
    "port": described(INTEGER, "The port on which the container listens, not the published one."),
    "redirect": described(TEXT, "The domain to redirect to, with the same path and query."),
    "protocol": described(
        TEXT,
        "The container's protocol: http (the default), https, or grpc for HTTP/2 without TLS.",
        choices=("http", "https", "grpc"),
    ),
    "password": described(TEXT, "The secret with the passwords that visitors have to give."),
    "public": described(BOOLEAN, "Exempts this path from the domain's password."),
    "strip_prefix": described(BOOLEAN, "The service receives requests without the route's path."),
}
"""The keys of a route in ``x-stack.http``."""

_ROUTE: Final = fields(ROUTE_KEYS, accepts="string|object")

SERVICE_KEYS: Final = {
    "early_checks": described(
        BOOLEAN, "With false, a starting container gets no extra health checks. Default: true."
    ),
    "http": described(
        _ROUTE,
        "The reverse proxy serves the service at this domain over HTTPS. Write "
        "DOMAIN[:PORT][/PATH], a mapping with name and further settings, or a list of these.",
        accepts="string|object|array",
        items=_ROUTE,
    ),
    "pre_deploy": described(
        BOOLEAN,
        "The service is a job, such as a database migration, that must complete before a "
        "deployment updates the others.",
    ),
    "schedule": described(TEXT, 'The service runs as a cron job at these times, as "0 3 * * *".'),
    "time_limit": described(
        DURATION,
        "A run of the cron job that takes longer, such as 30m, is stopped and counts as failed. "
        "Default: no limit.",
    ),
}
"""The keys in ``x-stack`` of a service."""

VOLUME_KEYS: Final = {
    SCRATCH: described(
        BOOLEAN, "The data is disposable, so the service may restart on another node without it."
    ),
    SHARED: described(BOOLEAN, "With start-first, the old and the new container may both use it."),
    "backups": described(
        INTEGER, f"How many other nodes keep a backup, at most {MAX_BACKUPS}. Default: 0."
    ),
    "offsite": described(BOOLEAN, "The volume is also backed up outside the cluster."),
    "every": described(DURATION, "The interval between backups, such as 15m. Default: 1h."),
    "keep_days": described(
        INTEGER,
        f"How many daily backups the nodes keep, at most {MAX_KEEP_DAYS}. "
        f"Default: {_USUAL.keep_days}.",
    ),
    "max_pause": described(
        DURATION,
        "How long a backup may pause the containers; if it needs longer, it fails. "
        f"Default: {_USUAL.max_pause_s}s.",
    ),
    "dump": described(
        WORDS,
        "A command in the service's container whose output is the backup. It needs restore.",
        accepts="string|array",
    ),
    "restore": described(
        WORDS,
        "A command in the service's container that loads a dump from its standard input.",
        accepts="string|array",
    ),
    "failover_after": described(
        DURATION,
        "How long the volume's node may be down before the service starts on another node from "
        "the newest backup. Later writes are not in that backup. Default: never.",
        accepts="string|boolean|integer",
    ),
    "verify": described(
        BOOLEAN,
        "With false, a restore test only compares checksums, and does not start the service. "
        "Default: true.",
    ),
    "verify_at": described(
        TEXT, f'The cron schedule of the restore tests. Default: "{_USUAL.verify_at}".'
    ),
    "before_deploy": described(
        BOOLEAN, "A deployment that may change the data begins with a backup."
    ),
}
"""The keys in ``x-stack`` of a top-level volume, and of the mount of a relative path."""

DEFAULT_KEYS: Final = {
    key: row for key, row in VOLUME_KEYS.items() if key not in (SCRATCH, SHARED, "dump", "restore")
}
"""The keys in ``x-stack.volumes`` at the top level."""

BIND_KEYS: Final = {
    HOST_PATH: described(
        BOOLEAN,
        "With true, a relative path is mounted from the node's disk instead of being uploaded. "
        "With false, it has the project's files even when you deploy on a node.",
    ),
    SAME: described(BOOLEAN, "Every node has the mounted files, so the service can run anywhere."),
}
"""The keys in ``x-stack`` of any bind mount."""

PORT_KEYS: Final = {
    "x-allow": described(
        WORDS,
        "Only these clients can reach the published port: cluster, addresses, or networks such "
        "as 10.0.0.0/8.",
        accepts="string|array",
    ),
    "x-hide-client": described(
        BOOLEAN,
        "The service sees a node's IP address instead of the client's.",
        accepts="boolean|string|null",
    ),
}
"""The keys at a port in the long syntax."""

POLICY_KEYS: Final = {
    name.removesuffix("_s"): name for name in BackupPolicy.__struct_fields__ if name != "is_off"
}
"""The keys of a volume's backups, each with its member of `BackupPolicy`."""

OWN_KEYS: Final = {
    "x-stack": "at a service, a top-level volume or a mount",
    **dict.fromkeys(PORT_KEYS, "at a port in the long syntax, beside its target"),
}
INNER_KEYS: Final = {
    **dict.fromkeys(SERVICE_KEYS, "at a service"),
    **dict.fromkeys(VOLUME_KEYS, "at a top-level volume, or at the mount of a relative path"),
    **dict.fromkeys(BIND_KEYS, "at a bind mount"),
}
"""The keys in ``x-stack``, each with its place."""

RENAMED_KEYS: Final = {former: key for key, former in FORMER_KEYS.items()}
"""The former keys for backups, each with its successor. They are refused wherever they stand."""

OTHER_WORDS: Final = frozenset({"alloy", "shack", "slack", "snack", "stick", "stock"})
"""One letter away from ours, but names in their own right."""

HOST_NAME: Final = r"[a-z]\.[a-z]|localhost|\*"
"""Is found in a list of hosts, and not in one of networks."""


def extension_problem(name: str, value: Node, row: Key) -> str:
    """Return what is wrong with an ``x-`` key in a mapping of that row; "" if nothing is."""
    meant = "" if name in row.own else meant_key(name, value, row)
    if not meant or (row is ROOT and _holds_anchors(value)):
        return ""
    return f"has no effect{' here' if name in OWN_KEYS else ''}: write {usage(meant)}"


def refuse_former_keys(keys: Node, path: str) -> None:
    """Raise a `ComposeError` at the first former key of a mapping, with the successors of all."""
    entries = keys.entries if isinstance(keys, Mapping) else {}
    settings = (name for name, entry in entries.items() if isinstance(entry.value, Scalar))
    if former := [name for name in settings if name in RENAMED_KEYS]:
        raise fail(entries[former[0]].key_mark, f"{path}.{former[0]}", renaming_of(*former))


def renaming_of(*former: str) -> str:
    """Return the message for former keys."""
    return ", ".join(f"`{name}` is now `{RENAMED_KEYS[name]}`" for name in former)


def meant_key(name: str, value: Node, row: Key) -> str:
    """Return the key of Stackyard that an ``x-`` key is probably meant to be, or "".

    That is one of `OWN_KEYS`, or a key within ``x-stack``.
    """
    letters = letters_of(name).removeprefix("x")
    if joined := re.fullmatch("stack(?:yard)?(.{4,})", letters):  # x-stack.backups, x-stack-allow
        inner = near_key(joined[1])
        if inner and inner != "x-stack":
            return inner
    meant = "" if letters in OTHER_WORDS else near_key(name, OWN_KEYS)
    if meant == "x-stack":
        names = value.entries if isinstance(value, Mapping) else ()
        for inner in map(near_key, names):
            if inner and inner != "x-stack":
                return inner
        return "" if row is ROOT else meant  # at the top it may describe the stack
    if meant:
        return meant
    if "x-allow" in row.own and re.match("al+ow", letters):  # x-allow-from, x-allowlist
        names_hosts = re.search(HOST_NAME, str(to_plain(value)))
        return "" if names_hosts else "x-allow"  # ours takes networks, so hosts are another tool's
    return ""


def near_key(name: str, keys: Iterable[str] = (*OWN_KEYS, *INNER_KEYS)) -> str:
    """Return the one of `keys` that a name matches; "" if none does.

    Case, punctuation, a leading ``x-`` and one typo are ignored. A former key matches today's.
    """
    letters = letters_of(name).removeprefix("x").replace("stackyard", "stack")
    for key in keys:
        spellings = (key, FORMER_KEYS.get(key, key))
        if any(_is_near(letters, letters_of(one).removeprefix("x")) for one in spellings):
            return key
    return ""


def usage(key: str) -> str:
    """Return how and where a key is written, for messages."""
    if key in OWN_KEYS:
        return f"{key} {OWN_KEYS[key]}"
    return f"x-stack: {{{key}: …}} {INNER_KEYS[key]}"


def letters_of(name: str) -> str:
    """Return a name in lower case and without punctuation."""
    return re.sub(r"[\W_]", "", name.lower())


def _is_near(one: str, other: str) -> bool:
    """Whether at most one letter is missing, added, changed, or swapped with the next."""
    while one and one[:1] == other[:1]:  # skip to the first difference
        one = one[1:]
        other = other[1:]
    is_swapped = one[:2] == other[:2][::-1] and one[2:] == other[2:]
    is_added = one[1:] == other
    is_changed = one[1:] == other[1:]
    is_missing = one == other[1:]
    return is_swapped or is_added or is_changed or is_missing


def _holds_anchors(node: Node) -> bool:
    """Whether a value only exists to define anchors.

    That is so if it has an anchor somewhere, and all keys in it that look like ours have one.
    """
    if node.mark.has_anchor:
        return True
    if isinstance(node, Sequence):
        return any(map(_holds_anchors, node.items))
    if not isinstance(node, Mapping):
        return False
    holding = {name for name, entry in node.entries.items() if _holds_anchors(entry.value)}
    return bool(holding) and not any(map(near_key, node.entries.keys() - holding))
