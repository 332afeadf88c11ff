"""Reads the ``x-stack`` keys of volumes and mounts, and finds mounted paths of the project.

`stack.project_files` decides later how each such path reaches the nodes.
"""

import contextlib
import posixpath
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgspec

from stack.compose.casts import FALSE
from stack.compose.own_keys import DEFAULT_KEYS, HOST_PATH, POLICY_KEYS, SAME, VOLUME_KEYS
from stack.compose.reader import Reader
from stack.compose.shell_words import has_operators
from stack.compose.top_level_keys import looks_like_defaults
from stack.compose.tree import Mark, Node, Notice, Scalar
from stack.compose.typed_forms import schedule_doubt
from stack.compose.types import ProjectPath
from stack.engine_api.backup_policy import BackupPolicy, policy_in, with_defaults
from stack.engine_api.durations import duration_ns, duration_s
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.well_known import SCRATCH, SHARED, VOLUME_LABEL

SAFE_RESTORE: Final = "use the recipe for PostgreSQL in docs/reference/databases.md"

_ROLES: Final = (SCRATCH, SHARED)
_DAY_S: Final = 24 * 3600
_DURATION_SUFFIX: Final = "_s"
_SWITCHES: Final = ("backups", "offsite")  # without these, the other keys mean nothing
_NEVER: Final = ("never", "none", *FALSE)
_SECOND_NS: Final = 10**9


class VolumeKeys(NamedTuple):
    """What the ``x-stack`` of a volume or a mount says; the members are those of a `Volume`."""

    role: str
    policy: BackupPolicy
    policy_members: frozenset[str]


def volume_defaults(root: Reader) -> BackupPolicy:
    """Read the policy that ``x-stack.volumes`` at the top level gives all storage of a stack."""
    if not looks_like_defaults(root.node.below("x-stack").get("volumes")):
        return BackupPolicy()
    reader = root.below("x-stack").below("volumes")
    for key in sorted(VOLUME_KEYS.keys() - DEFAULT_KEYS.keys()):
        if reader.has(key):
            raise reader.fail(key, "is no default for all volumes: write it at the volume")
    policy = _backup_policy(reader.only(*DEFAULT_KEYS), BackupPolicy())
    for key, problem in policy.problems():
        raise reader.fail(key, problem)
    return policy


def volume_keys(volume: Reader, defaults: BackupPolicy, *others: str) -> VolumeKeys:
    """Read the ``x-stack`` of a volume or mount: return its role and its own backup policy.

    The role is "scratch", "shared" or "". `cluster.rules` checks the policy's values. `others` are
    further keys that are allowed here, and that the caller reads.
    """
    reader = volume.below("x-stack").only(*others, *VOLUME_KEYS)
    policy = _backup_policy(reader, defaults)
    roles = [role for role in _ROLES if reader.boolean(role)]
    if len(roles) > 1:
        problem = "keeps the data on one node, but scratch discards it: keep only one of them"
        raise reader.fail(SHARED, problem)
    members = (POLICY_KEYS[key] for key in reader.node.entries if key in POLICY_KEYS)
    return VolumeKeys(roles[0] if roles else "", policy, frozenset(members))


def volume_notices(volume: Reader) -> Iterator[Notice]:
    """Yield warnings about values that `volume_keys` accepts, but that are probably mistakes."""
    reader = volume.below("x-stack")
    if risk := restore_risk(reader.node):
        yield reader.notice("restore", f"{risk}: {SAFE_RESTORE}", harmless=True)
    for key in ("dump", "restore"):
        if has_operators(reader.words(key)):
            problem = "no shell runs this: for a pipe, write [bash, -o, pipefail, -c, '…']"
            yield reader.notice(key, problem)
    if doubt := schedule_doubt(reader.schedule("verify_at")):
        yield reader.notice("verify_at", doubt, harmless=True)


def restore_risk(keys: Node) -> str:
    """Return why the ``restore`` among a volume's keys may lose data unnoticed, else ""."""
    command = " ".join((keys.text_at("restore"), *keys.texts_at("restore")))
    if re.search(r"\bpsql\b", command) and "ON_ERROR_STOP" not in command:
        return "psql continues after errors and exits with 0, so a restore can lose rows unnoticed"
    return ""


def keys_of_labels(labels: Mapping[str, str], defaults: BackupPolicy) -> dict[str, Any]:
    """Return the keys that give a mount these labels: the reverse of `volume_keys`."""
    keys: dict[str, Any] = {role: True for role in _ROLES if labels.get(VOLUME_LABEL) == role}
    with contextlib.suppress(msgspec.DecodeError):  # no backups are made of such a volume
        keys |= keys_of_policy(policy_in(labels), defaults)
    return keys


def keys_of_policy(policy: BackupPolicy, defaults: BackupPolicy) -> dict[str, Any]:
    """Return the keys in which a policy differs from the `defaults`."""
    keys: dict[str, Any] = {"backups": 0} if policy.is_off and not defaults.is_off else {}
    for key, member in POLICY_KEYS.items():
        value = getattr(policy, member)
        if value == getattr(defaults, member) or not (
            policy.is_wanted or key in _SWITCHES or policy.dump
        ):
            continue
        if member.endswith(_DURATION_SUFFIX):
            value = f"{value}s"
        elif isinstance(value, tuple):
            value = list(value)
        keys[key] = False if value is None else value
    return keys


def _backup_policy(reader: Reader, defaults: BackupPolicy) -> BackupPolicy:
    """Read the keys for backups, and refuse those that would have no effect."""
    given = {POLICY_KEYS[key]: key for key in reader.node.entries if key in POLICY_KEYS}
    policy = BackupPolicy(**{member: _value(reader, key) for member, key in given.items()})
    policy = msgspec.structs.replace(policy, is_off="backups" in given and not policy.backups)
    only_turns_offsite_off = "offsite" in given and policy in (
        BackupPolicy(),
        BackupPolicy(offsite=False),
    )
    is_off_on_purpose = "backups" in given or only_turns_offsite_off
    if given and not with_defaults(policy, given, defaults).is_wanted and not is_off_on_purpose:
        first = next(key for member, key in given.items() if member != "offsite")
        raise reader.fail(first, "has no effect on the default backups: add backups: 1 beside it")
    return policy


def _value(reader: Reader, key: str) -> Any:
    """Read a key for backups as the type that its member of `BackupPolicy` has."""
    member = POLICY_KEYS[key]
    if member.endswith(_DURATION_SUFFIX):
        if member == "failover_after_s" and reader.string(key).lower() in _NEVER:
            return 0
        time_ns = reader.parsed(key, duration_ns, 0)
        if 0 < time_ns < _SECOND_NS:
            return 1  # rounding down to 0 would turn failover off
        return time_ns // _SECOND_NS
    if key == "keep_days":
        with contextlib.suppress(ValueError):  # a number of days is read below
            days, rest_s = divmod(duration_s(reader.string(key)), _DAY_S)
            if not rest_s:
                return days
    match getattr(BackupPolicy(), member):
        case bool() | None:
            return reader.boolean(key)
        case str():
            return reader.schedule(key)
        case int():
            return reader.integer(key)
        case _:
            return reader.words(key)


def mounted_path(
    mark: Mark, mount: Reader, directory: str, defaults: BackupPolicy
) -> ProjectPath | None:
    """Return the path of the project in `directory` that a mount names, if it does.

    Raises:
        ComposeError: a key of ``x-stack`` means nothing at this mount.
    """
    source = mount.get("source")
    is_relative = isinstance(source, Scalar) and source.is_relative
    path = normal_path(mount.string("source"))
    is_in_project = directory != "/" and is_within(path, directory)
    is_own = mount.string("type") == "bind" and (is_relative or is_in_project)
    _check_mount_keys(mount, is_own=is_own)
    if not is_own:
        return None
    keys = volume_keys(mount, defaults, SAME, HOST_PATH)
    return ProjectPath(
        source=path,
        mark=mark,
        key=mount.path,
        is_relative=is_relative,
        home=source.home if isinstance(source, Scalar) else "",
        is_on_hosts=mount.below("x-stack").boolean(HOST_PATH),
        must_exist=mount.below("bind").boolean("create_host_path") is False,
        **keys._asdict(),
    )


def device_path(volume: Reader, directory: str, defaults: BackupPolicy) -> ProjectPath | None:
    """Return the path of the project that a volume stands for by ``o: bind`` and ``device``."""
    options = volume.below("driver_opts")
    device = options.get("device")
    is_bind = options.string("o").replace(" ", "") in {"bind", "rbind", "bind,rw", "rw,bind"}
    is_local = volume.string("driver") in {"", "local"}
    if not (is_bind and is_local and isinstance(device, Scalar)):
        return None
    if not device.is_relative and not device.text.startswith("."):
        return None
    keys = volume_keys(volume, defaults)
    source = normal_path(posixpath.join(directory, device.text))
    key = f"{options.path}.device"
    return ProjectPath(source=source, mark=device.mark, key=key, home=device.home, **keys._asdict())


def _check_mount_keys(mount: Reader, *, is_own: bool) -> None:
    """Refuse keys of ``x-stack`` that mean nothing at a mount; `is_own` if it is of the project."""
    keys = mount.below("x-stack")
    kind = mount.string("type")
    project_keys = [key for key in keys.node.entries if key in VOLUME_KEYS]
    if project_keys and kind == "volume":
        problem = "has no effect at a mount: write it at the top-level volume"
        raise keys.fail(project_keys[0], problem)
    allowed_volume_keys = VOLUME_KEYS if is_own or project_keys else ()
    keys.only(SAME, HOST_PATH, *allowed_volume_keys)
    for key in (SAME, HOST_PATH):
        if keys.has(key) and kind != "bind":
            raise keys.fail(key, "is only for a bind mount: remove it")
    is_on_hosts = keys.boolean(HOST_PATH)
    if is_on_hosts is False:  # host_path: false is also only for a path of the project
        project_keys.append(HOST_PATH)
    if not project_keys:
        return
    if not is_own:
        raise keys.fail(project_keys[0], "is only for a relative path, such as ./data: remove it")
    if is_on_hosts or keys.boolean(SAME):
        other = HOST_PATH if is_on_hosts else SAME
        raise keys.fail(project_keys[0], f"is not for a path on the hosts: remove it, or {other}")
