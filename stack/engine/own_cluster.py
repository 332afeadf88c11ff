"""Remembers the cluster that ``stack node add`` has set up, for the commands that follow.

This is not a Docker context, so ``docker`` keeps using its own engine. The file records which
context was current when it was chosen. If ``docker context use`` has selected another one since,
that context takes precedence, unless it is a local engine's: Docker Desktop and Colima switch
between such contexts whenever they start or stop.

After ``stack team login`` the file also says where the personal token is. It may have the token
itself, so only its owner may read it.
"""

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from stack.engine.docker_contexts import DEFAULT, config_directory, current_context, read_context
from stack.errors import UsageError
from stack.user_files import read_if_present, read_required

_SUFFIX_BYTES = 4
"""The random part of a temporary file's name, as commands may run side by side."""

IN_HELPER = "in the credential helper"
"""Stands for a personal token that `stack.engine.personal_token` keeps."""


class KnownManagers(NamedTuple):
    """The managers of the remembered cluster, as values of -H; empty if there is none."""

    last_used: str
    by_id: Mapping[str, str]
    token: str = ""  # the whole text of a personal token, or `IN_HELPER`

    def __repr__(self) -> str:
        """Omit the token."""
        return f"KnownManagers({self.last_used}, {self.by_id})"


NO_MANAGERS = KnownManagers(last_used="", by_id={})


def cluster_file(environment: Mapping[str, str]) -> str:
    """The path of the file, beside Docker's ``config.json``."""
    return f"{config_directory(environment)}/stackyard.json"


def own_cluster(environment: Mapping[str, str]) -> str:
    """Return the remembered manager as a value of -H; "" if there is none, or it does not apply."""
    return known_managers(environment).last_used


def known_managers(
    environment: Mapping[str, str], *, in_any_context: bool = False
) -> KnownManagers:
    """Return the manager that has answered last, and all managers by node ID, as values of -H.

    There are none while another context takes precedence, except with `in_any_context`.

    Raises:
        UsageError: the file is invalid.
    """
    path = cluster_file(environment)
    try:
        content = read_if_present(path)
        if content is None:
            return NO_MANAGERS
        found = json.loads(content)
        # Adding "" raises a TypeError for a value that is not a string.
        managers = {key: "" + url for key, url in found.get("managers", {}).items()}
        if not in_any_context and _has_chosen_server(found["context"], environment):
            return NO_MANAGERS
        return KnownManagers("" + found["host"], managers, "" + found.get("token", ""))
    except OSError as error:
        way_out = "DOCKER_CONFIG can name another directory"
        raise UsageError(f"{path}: cannot be read: {error.strerror}; {way_out}") from None
    except ValueError, TypeError, KeyError, AttributeError, RecursionError:
        raise UsageError(f"{path}: cannot be read: remove it, or name a manager with -H") from None


def saved_context(environment: Mapping[str, str]) -> str:
    """Return the context that was current when the cluster was chosen; "" if that is not known."""
    try:
        return str(json.loads(read_required(cluster_file(environment)))["context"])
    except OSError, ValueError, TypeError, KeyError:  # `known_managers` reports a damaged file
        return ""


def later_context(environment: Mapping[str, str]) -> str:
    """Return the current context if it was selected after the cluster was chosen; else ""."""
    name = _context(environment)
    return "" if saved_context(environment) in ("", name) else name


def remember_cluster(
    url: str,
    environment: Mapping[str, str],
    managers: Mapping[str, str] = {},
    *,
    token: str = "",
    context: str = "",
) -> None:
    """Remember what `known_managers` returns; "" forgets the cluster.

    `context` becomes the `saved_context`, and defaults to the current one.

    Raises:
        UsageError: the file cannot be written.
    """
    path = Path(cluster_file(environment))
    try:
        if not url:
            path.unlink(missing_ok=True)
            return
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        content = {"host": url, "context": context or _context(environment), "managers": managers}
        if token:
            content["token"] = token
        fresh = path.with_suffix(f".{os.urandom(_SUFFIX_BYTES).hex()}")
        fresh.touch(mode=0o600)
        fresh.write_text(json.dumps(content) + "\n")
        fresh.replace(path)
    except OSError as error:
        raise UsageError(
            f"{path}: {error.strerror}: set DOCKER_CONFIG to another directory"
        ) from None


def _has_chosen_server(saved: str, environment: Mapping[str, str]) -> bool:
    """Whether the current context is a later choice than the saved one, and no local engine's."""
    name = _context(environment)
    if name in (saved, DEFAULT):
        return False
    try:
        host = read_context(name, environment).host
    except UsageError:  # it may have meant another cluster, so the command has to fail on it
        return True
    is_local = not host or host.startswith(("unix://", "npipe://"))  # WSL sees Windows's pipes
    return not is_local or host.endswith("/stackd.sock")


def _context(environment: Mapping[str, str]) -> str:
    return current_context(environment) or DEFAULT
