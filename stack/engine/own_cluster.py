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
    """Return the remembered manager as a value of -H; "" if there is none, or it does not apply.

    Raises:
        UsageError: the file is invalid.
    """
    path = cluster_file(environment)
    if not os.path.exists(path):  # noqa: PTH110 - never raises
        return ""
    try:
        found = json.loads(Path(path).read_bytes())
        return "" + found["host"] if found["context"] == _context(environment) else ""
    except (OSError, ValueError, TypeError, KeyError, RecursionError):
        raise UsageError(f"{path}: cannot be read: remove it, or name a manager with -H") from None


def remember_cluster(url: str, environment: Mapping[str, str]) -> None:
    """Remember a manager; "" forgets it.

    Raises:
        UsageError: the file cannot be written.
    """
    path = Path(cluster_file(environment))
    try:
        if not url:
            path.unlink(missing_ok=True)
            return
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fresh = path.with_suffix(".new")
        fresh.write_text(json.dumps({"host": url, "context": _context(environment)}) + "\n")
        fresh.replace(path)
    except OSError as error:
        raise UsageError(
            f"{path}: {error.strerror}: set DOCKER_CONFIG to another directory"
        ) from None


def _context(environment: Mapping[str, str]) -> str:
    return current_context(environment) or "default"
