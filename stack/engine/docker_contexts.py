"""Reads the contexts of Docker's client: which one is current, and the endpoint of each.

``docker context`` keeps them in the directory of ``config.json``: the endpoint in
``contexts/meta/ID/meta.json``, TLS material in ``contexts/tls/ID/docker``. The ID is the SHA-256 of
the name. `stack.engine.endpoint` decides whether a context is followed.
"""

import json
import os
import pwd
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple
lazy import hashlib  # loads OpenSSL, and few users have contexts

from stack.errors import UsageError, reason_of
from stack.user_files import is_present, read_if_present, read_required

DEFAULT = "default"
"""The context that stands for DOCKER_HOST or the local API. It is not stored."""


class StoredEndpoint(NamedTuple):
    """The endpoint of a context."""

    host: str  # as a value of -H; "" for the local Docker Engine
    certificates: str  # directory of ca.pem, cert.pem and key.pem; "" for none
    skips_verification: bool


def config_directory(environment: Mapping[str, str]) -> str:
    """The directory of ``config.json``: DOCKER_CONFIG, or ``.docker`` in the user's home."""
    return environment.get("DOCKER_CONFIG") or f"{_home(environment)}/.docker"


def current_context(environment: Mapping[str, str]) -> str:
    """The context that ``docker context use`` has selected; "" for none.

    Raises:
        UsageError: the file is invalid. Docker's client would connect to the local engine.
    """
    path = f"{config_directory(environment)}/config.json"
    try:
        text = read_if_present(path) or b""
        name = _member(json.loads(text), "currentContext") if text.strip() else None
        if not isinstance(name, str | None):
            raise TypeError("currentContext is not a string")
    except (OSError, ValueError, TypeError, RecursionError) as error:
        raise UsageError(
            f"{path}: cannot read the current context: {reason_of(error)}: repair the file, or "
            "choose a target with --context or -H"
        ) from None
    return name or ""


def read_context(name: str, environment: Mapping[str, str]) -> StoredEndpoint:
    """Return the endpoint of a context.

    Raises:
        UsageError: it does not exist, or is invalid.
    """
    directory = f"{config_directory(environment)}/contexts"
    identity = hashlib.sha256(name.encode(errors="surrogateescape")).hexdigest()
    path = f"{directory}/meta/{identity}/meta.json"
    try:
        endpoint = _member(_member(json.loads(read_required(path)), "Endpoints"), "docker")
        if endpoint is None:
            raise TypeError("it has no endpoint for Docker")
        host = _member(endpoint, "Host") or ""
        if not isinstance(host, str):
            raise TypeError("Host is not a string")
        skips_verification = bool(_member(endpoint, "SkipTLSVerify"))
    except FileNotFoundError:
        raise UsageError(
            f"context {name!r} not found in {directory}: 'docker context ls' lists the contexts"
        ) from None
    except (OSError, ValueError, TypeError, RecursionError) as error:
        raise UsageError(f"context {name!r} is invalid: {path}: {reason_of(error)}") from None
    certificates = f"{directory}/tls/{identity}/docker"
    try:
        has_material = is_present(certificates)
    except OSError as error:  # or the connection would have no TLS
        raise UsageError(f"context {name!r}: {certificates}: {error.strerror}") from None
    return StoredEndpoint(host, certificates if has_material else "", skips_verification)


def context_names(environment: Mapping[str, str]) -> list[str]:
    """The names of all contexts in order; unreadable ones are left out."""
    names: list[Any] = [DEFAULT]
    with suppress(OSError):
        for path in Path(config_directory(environment)).glob("contexts/meta/*/meta.json"):
            with suppress(OSError, ValueError, TypeError, RecursionError):
                names.append(_member(json.loads(read_required(str(path))), "Name"))
    return sorted(name for name in names if isinstance(name, str))


def _home(environment: Mapping[str, str]) -> str:
    if home := environment.get("HOME"):
        return home
    try:
        return pwd.getpwuid(os.getuid()).pw_dir
    except KeyError:
        return ""


def _member(parent: Any, name: str) -> Any:
    """A member of a JSON object or null. Like Go, ignores the case of names; the last one counts.

    Raises:
        TypeError: the value is something else.
    """
    if parent is None:
        return None
    if not isinstance(parent, dict):
        raise TypeError("expected a JSON object")
    found = [value for key, value in parent.items() if key.lower() == name.lower()]
    return found[-1] if found else None
