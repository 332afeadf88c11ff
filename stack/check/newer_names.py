"""Refuses names that only upgraded managers take, before a deployment creates anything.

Docker Swarm and earlier releases allow a service 63 characters without dots, and a secret or config
64. `stack.check.refusals` applies today's rules, which allow more.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from stack.compose.loader import Loaded
from stack.engine.client import EngineClient
from stack.errors import ComposeError, StackError
from stack.translate.object_names import full_name, scoped


def refuse_newer_names(loaded: Loaded, connect: Callable[[], EngineClient]) -> None:
    """Raise a `ComposeError` with each such name of a project, unless the server takes them."""
    compose = loaded.compose
    found = {
        f"services.{one.name}": f"{name} has a dot or more than 63 characters"
        for one in compose.services
        if "." in (name := scoped(compose.name, one.name)) or len(name) > 63
    } | {
        f"{section}.{key}": f"{name} has more than 64 characters"
        for section, files in (("secrets", compose.secrets), ("configs", compose.configs))
        for key, one in files.items()
        if len(name := full_name(compose.name, one)) > 64
    }
    is_refused = False
    with contextlib.suppress(StackError):  # the deployment reports that, after slips in the files
        is_refused = bool(found) and not connect().has_project_files(compose.name)  # as new
    if is_refused:
        from stack.check.compose_keys import place_of_key

        raise ComposeError(
            "\n".join(
                f"{place_of_key(loaded.root, key).mark}: {key}: {text}, which Docker Swarm and "
                "managers of earlier releases refuse: rename it, or run `stack cluster upgrade`"
                for key, text in found.items()
            )
        )
