"""Translates what a container may do: ``security_opt``, and its capabilities."""

import base64
import re
from collections.abc import Iterable

from stack.engine.payloads import Json
from stack.errors import ComposeError

_SELINUX_MEMBERS = {"user": "User", "role": "Role", "type": "Type", "level": "Level"}
_ALL = "ALL"
_RESET = "RESET"  # Docker's client takes it for its update command; it names no capability


def privileges(service: str, options: Iterable[str]) -> tuple[Json, tuple[str, ...]]:
    """``ContainerSpec.Privileges``, and the options that it has no member for.

    Docker's client always sends the first three members; without them, changing between the two
    clients would be a change of the spec and restart tasks.

    Args:
        service: the service's key, for errors.
        options: as in the file: ``no-new-privileges``, ``seccomp=unconfined``, ``label:disable``.

    Raises:
        ComposeError: a seccomp profile in a file, which is on this machine only.
    """
    made: Json = {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False}
    selinux: Json = {}
    rest = []
    for option in options:
        name, *values = re.split("[=:]", option, maxsplit=1)  # a colon is the old spelling
        value = values[0] if values else ""
        match name, value:
            case "no-new-privileges", "" | "true" | "false":
                made["NoNewPrivileges"] = value != "false"
            case "seccomp", _:
                made["Seccomp"] = _seccomp(service, value)
            case "apparmor", "unconfined":
                made["AppArmor"] = {"Mode": "disabled"}
            case "label", "disable":
                selinux["Disable"] = True
            case "label", _ if value.partition(":")[0] in _SELINUX_MEMBERS:
                key, _, text = value.partition(":")
                selinux[_SELINUX_MEMBERS[key]] = text
            case _:
                rest.append(option)
    if selinux:
        unset = {"Disable": False, **dict.fromkeys(_SELINUX_MEMBERS.values(), "")}
        made["SELinuxContext"] = unset | selinux
    if made.get("Seccomp") == {}:  # the default profile is left out
        del made["Seccomp"]
    return made, tuple(rest)


def _seccomp(service: str, value: str) -> Json:
    if value == "unconfined":
        return {"Mode": "unconfined"}
    if value in {"", "builtin", "default"}:
        return {}
    if value.lstrip().startswith("{"):
        profile = base64.b64encode(value.encode()).decode()
        return {"Mode": "custom", "Profile": profile}
    raise ComposeError(
        f"services.{service}.security_opt: seccomp={value} names a file, which the nodes do not "
        "have: write the profile itself, as seccomp={...}, or seccomp=unconfined"
    )


def effective(add: Iterable[str], drop: Iterable[str]) -> tuple[list[str], list[str]]:
    """Return the effective capabilities to add and to drop, sorted.

    ``ALL`` swallows all others of its list, and adding wins over dropping.
    """
    added = _canonical(add)
    dropped = _canonical(drop)
    return sorted(added), sorted(dropped - added)


def updated(
    present: tuple[Iterable[str], Iterable[str]], add: Iterable[str], drop: Iterable[str]
) -> tuple[list[str], list[str]]:
    """Return the capabilities to add and to drop after an update, as Docker's client does.

    `present` has the added and the dropped capabilities before the update. Adding a dropped
    capability only cancels the drop, and dropping an added one only cancels the addition. ``RESET``
    in `add` or `drop` first empties that present list.
    """
    adding = _canonical(add)
    dropping = _canonical(drop)
    present_added, present_dropped = present
    added = set() if _resets(add) else _canonical(present_added)
    dropped = set() if _resets(drop) else _canonical(present_dropped)
    return effective(
        (added - dropping) | (adding - dropped), (dropped - adding) | (dropping - added)
    )


def _resets(names: Iterable[str]) -> bool:
    return any(name.strip().upper() == _RESET for name in names)


def _canonical(names: Iterable[str]) -> set[str]:
    written = {name.strip().upper() for name in names} - {"", _RESET}
    if _ALL in written:
        return {_ALL}
    return {name if name.startswith("CAP_") else f"CAP_{name}" for name in written}
