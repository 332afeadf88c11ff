"""Points Docker's client at the engine that builds, for `stack.deploy.building.build`.

buildx remembers the builder of ``docker buildx use`` together with the context. If it is called
with another context or with DOCKER_HOST, and no builder is named, it forgets that choice.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from stack.engine.docker_contexts import current_context, read_context
from stack.engine.endpoint import DOCKER_SOCKET, Endpoint
from stack.engine.ssh_forwarding import local_socket
from stack.errors import UsageError

ENGINE_BUILDER: Final = "default"
"""The builder inside the engine. It has this name only with DOCKER_HOST or the default context."""

_CONNECTION_VARIABLES: Final = frozenset(
    ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH")
)
"""Variables that say how to reach the cluster; buildx would use TLS on the engine's socket too."""


@contextmanager
def client_environment(
    engine: Endpoint, builder: str, variables: Mapping[str, str]
) -> Iterator[dict[str, str]]:
    """Yield `variables` with the connection to `engine`; `builder` is "" for the selected one."""
    environment = {k: v for k, v in variables.items() if k not in _CONNECTION_VARIABLES}
    builder = builder or variables.get("BUILDX_BUILDER", "")
    context = _context_of(engine, variables)
    if context and builder != ENGINE_BUILDER:
        yield {**environment, "DOCKER_CONTEXT": context}
        return
    if engine.scheme == "ssh" and not builder:  # nobody has selected one for a temporary socket
        environment["BUILDX_BUILDER"] = ENGINE_BUILDER
    with local_socket(engine) as local:
        yield {**environment, "DOCKER_HOST": local.url}


def _context_of(engine: Endpoint, variables: Mapping[str, str]) -> str:
    """Return the user's context if their own ``docker`` reaches this engine through it, or ""."""
    if engine.scheme != "unix" or variables.get("DOCKER_HOST") == engine.url:
        return ""
    try:
        name = variables.get("DOCKER_CONTEXT") or current_context(variables)
        host = read_context(name, variables).host or DOCKER_SOCKET
    except UsageError:  # also for the default context, which is not stored
        return ""
    socket = os.path.realpath(host.removeprefix("unix://"))  # Docker Desktop links the usual one
    return name if socket == os.path.realpath(engine.address) else ""
