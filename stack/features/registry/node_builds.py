"""Tells the cluster of a build, so that a node which has built can clean up after it later."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from stack.compose.builds import Build
from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint
from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Json
from stack.errors import StackError


@contextmanager
def reporting_builds(
    client: EngineClient | None, engine: Endpoint, builds: Sequence[Build], *, is_pushed: bool
) -> Iterator[None]:
    """Report the builds inside the context, also if they fail; a token cannot build on a node.

    Nothing is sent unless `engine` has the ID or the name of a node. With `is_pushed`, the managers
    are about to get the images, so that the node's are not the only copies.
    """
    if client is None or client.endpoint.token:
        yield
        return
    before = _info(engine)
    node = (before.get("Swarm") or {}).get("NodeID") or before.get("Name")
    if not before.get("SystemTime") or not _may_be_node(client, node):
        yield
        return
    names: list[str] = []
    try:
        yield
        names = [name for build in builds for name in (build.image, *build.tags)]
    finally:
        report = {
            "Node": node,
            "Engine": before.get("ID"),
            "Began": before["SystemTime"],
            "Ended": _info(engine).get("SystemTime"),
            "Images": names,
            "IsPushed": is_pushed,
        }
        with suppress(StackError):  # a build also works without a cluster
            client.request("POST", "/stackyard/images/built", None, report)


def _may_be_node(client: EngineClient, name: str | None) -> bool:
    """Whether a node has this ID or host name, or the nodes are unknown."""
    try:
        nodes = client.nodes()
    except StackError:
        return True
    return any(name in {one["ID"], (one.get("Description") or {}).get("Hostname")} for one in nodes)


def _info(endpoint: Endpoint) -> Json:
    try:
        with LocalEngine(endpoint) as engine:
            info: Json = engine.request("GET", "/info")
    except StackError:  # the build itself says what is wrong with the engine
        return {}
    return info
