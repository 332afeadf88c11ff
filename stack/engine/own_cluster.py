"""Remembers the cluster that ``stack node add`` has made, for the commands that follow.

It is no context of Docker's client, so ``docker`` stays with its engine. The file names the context
that was current: while ``docker context use`` has chosen another, that one decides.
"""

import json
import os
from collections.abc import Mapping
from pathlib import Path

from stack.engine.docker_contexts import config_directory, current_context
from stack.errors import UsageError


def cluster_file(environment: Mapping[str, str]) -> str:
    """The path of the file, beside Docker's ``config.json``."""
    return f"{config_directory(environment)}/stackyard.json"


def own_cluster(environment: Mapping[str, str]) -> str:
    """Return the remembered manager as a value of -H; "" if there is none, or it does not apply."""
    return known_managers(environment)[0]


def known_managers(environment: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """Return the manager that has answered last, and all managers by node ID, as values of -H.

    Raises:
        UsageError: the file is invalid.
    """
    path = cluster_file(environment)
    if not os.path.exists(path):  # noqa: PTH110 - never raises
        return "", {}
    try:
        found = json.loads(Path(path).read_bytes())
        managers = {key: "" + url for key, url in found.get("managers", {}).items()}
        applies = found["context"] == _context(environment)
        return ("" + found["host"], managers) if applies else ("", {})
    except (OSError, ValueError, TypeError, KeyError, AttributeError, RecursionError):
        raise UsageError(f"{path}: cannot be read: remove it, or name a manager with -H") from None


def remember_cluster(
    url: str, environment: Mapping[str, str], managers: Mapping[str, str] = {}
) -> None:
    """Remember what `known_managers` returns; "" forgets the cluster.

    Raises:
        UsageError: the file cannot be written.
    """
    path = Path(cluster_file(environment))
    try:
        if not url:
            path.unlink(missing_ok=True)
            return
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        content = {"host": url, "context": _context(environment), "managers": managers}
        fresh = path.with_suffix(f".{os.urandom(4).hex()}")  # commands may run side by side
        fresh.write_text(json.dumps(content) + "\n")
        fresh.replace(path)
    except OSError as error:
        raise UsageError(
            f"{path}: {error.strerror}: set DOCKER_CONFIG to another directory"
        ) from None


def _context(environment: Mapping[str, str]) -> str:
    return current_context(environment) or "default"
