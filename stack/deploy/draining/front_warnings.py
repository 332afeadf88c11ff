"""Asks the managers whether a drain or a move takes services away from their front proxy."""

from urllib.parse import quote

from stack.engine.client import EngineClient
from stack.errors import EngineError


def front_warnings(client: EngineClient, node: str, *, volume: str | None = None) -> list[str]:
    """Return the warnings for a drain of `node`, or for bringing a volume or a path there."""
    path = f"/stackyard/nodes/{quote(node, safe='')}/front-warnings"
    try:
        return list(client.request("GET", path, {"volume": volume})["Warnings"])
    except EngineError:  # the change itself reports the cause
        return []
