"""Refuses names that only upgraded managers take, before a deployment creates anything."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from stack.compose.loader import Loaded
from stack.engine.client import EngineClient
from stack.errors import ComposeError, EngineUnreachable
from stack.translate.object_names import full_name, scoped

_REFUSED = (
    "with the stack's prefix, Docker Swarm and managers of earlier releases allow a service 63 "
    "characters without dots, and a secret or config 64: rename it, or run `stack cluster upgrade`"
)


def refuse_newer_names(loaded: Loaded, connect: Callable[[], EngineClient]) -> None:
    """Raise a `ComposeError` with each such name of a project, unless the server takes them."""
    compose = loaded.compose
    found = [
        f"services.{one.name}"
        for one in compose.services
        if "." in one.name or len(scoped(compose.name, one.name)) > 63
    ]
    for section, files in (("secrets", compose.secrets), ("configs", compose.configs)):
        found += (f"{section}.{k}" for k in files if len(full_name(compose.name, files[k])) > 64)
    with contextlib.suppress(EngineUnreachable):  # that is reported after slips in the files
        if found and not connect().has_project_files(compose.name):  # of the same release
            from stack.check.compose_keys import place_of_key

            lines = (f"{place_of_key(loaded.root, key).mark}: {key}: {_REFUSED}" for key in found)
            raise ComposeError("\n".join(lines))
