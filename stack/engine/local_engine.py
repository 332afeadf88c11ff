"""Finds the Docker Engine that builds images, and has it tag, push and export them.

That is the engine of this machine, even if the command connects to a cluster on other hosts.
"""

import json
import os
from collections.abc import Iterator, Mapping
from urllib.parse import quote

from stack.engine.connection import Connection
from stack.engine.endpoint import DOCKER_SOCKET, STACKD_SOCKET, Endpoint, find_address
from stack.engine.payloads import Json
from stack.engine_api.well_known import REGISTRY_AUTH_HEADER
from stack.errors import EngineUnreachable, NotFound, UsageError, reason_of

VARIABLE = "STACK_BUILD_HOST"
_OTHER_ENGINES = (
    f"start it, name another one in {VARIABLE}, or build on a node of the cluster with "
    "--build-on NODE"
)


def find_local_engine(environment: Mapping[str, str]) -> Endpoint:
    """Choose the engine that builds: $STACK_BUILD_HOST, else the one of the docker command.

    That is the engine of DOCKER_HOST or the current context if it has a socket on this machine,
    else the one at the default socket.

    Raises:
        UsageError: there is none.
    """
    if host := environment.get(VARIABLE, ""):
        return find_address(host, {})._replace(program="docker")
    try:
        usual = find_address(None, environment)
    except UsageError:
        usual = Endpoint("unix", DOCKER_SOCKET)
    if usual.scheme == "unix" and usual.address != STACKD_SOCKET:
        return usual
    if not os.path.exists(DOCKER_SOCKET):  # noqa: PTH110 - never raises
        raise UsageError(f"no Docker Engine at {DOCKER_SOCKET} to build with: {_OTHER_ENGINES}")
    return Endpoint("unix", DOCKER_SOCKET)


class LocalEngine(Connection):
    """The requests about images that `stack.features.registry.push` needs."""

    def _unreachable(self, error: Exception) -> EngineUnreachable:
        """Return the error for a failed connection; -H does not choose this engine."""
        self._prefix = ""
        return EngineUnreachable(
            f"cannot connect to the Docker Engine at {self.endpoint.url} ({reason_of(error)}): "
            f"{_OTHER_ENGINES}"
        )

    def has(self, image: str) -> bool:
        """Whether the engine has an image."""
        return bool(self.image_id(image))

    def image_id(self, image: str) -> str:
        """Return the ID of an image, "" if the engine does not have it."""
        shown = self.inspect(image)
        return "" if shown is None else str(shown.get("Id"))

    def inspect(self, image: str) -> Json | None:
        """Return what the engine shows of an image, None if it does not have it."""
        try:
            shown: Json = self.request("GET", f"/images/{quote(image, safe='/:@')}/json")
        except NotFound:
            return None
        return shown

    def platform(self, image: str) -> tuple[str, str]:
        """Return the architecture and the operating system that an image is made for."""
        shown = self.request("GET", f"/images/{quote(image, safe='/:@')}/json")
        return shown.get("Architecture", ""), shown.get("Os", "")

    def tag(self, image: str, repository: str, tag: str) -> None:
        """Give an image a further name."""
        path = f"/images/{quote(image, safe='/:@')}/tag"
        self.request("POST", path, {"repo": repository, "tag": tag})

    def untag(self, name: str) -> None:
        """Remove a name, and the image if that was its last one."""
        self.request("DELETE", f"/images/{quote(name, safe='/:@')}", {"noprune": "1"})

    def export(self, image: str) -> Iterator[bytes]:
        """Iterate over a tar archive of an image, as ``docker save`` writes it."""
        return self.stream(f"/images/{quote(image, safe='/:@')}/get")

    def push(self, repository: str, tag: str, login: str) -> Iterator[Json]:
        """Push an image, and iterate over the engine's progress messages."""
        path = f"/images/{quote(repository, safe='/:@')}/push"
        headers = {REGISTRY_AUTH_HEADER: login}
        rest = b""
        # without a timeout: the engine is silent while a large layer is on its way
        for chunk in self.stream(path, {"tag": tag}, headers, method="POST"):
            *lines, rest = (rest + chunk).split(b"\n")
            yield from (json.loads(line) for line in lines if line.strip())
