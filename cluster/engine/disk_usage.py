"""Reads the engine's ``/system/df`` in both of its forms.

From API 1.52 on, each kind of object has a summary, which lists its items only with ``verbose``.
Older engines ignore that parameter, and have the lists at the top.
"""

from typing import NamedTuple
from urllib.parse import urlencode

from cluster.model.spec_struct import Json


class EngineUsage(NamedTuple):
    """What takes room in an engine; `images_bytes` is None if the engine does not say."""

    images_bytes: int | None
    containers: list[Json]
    build_cache: list[Json]


def usage_path(*kinds: str) -> str:
    """Return the path that asks for the items of some kinds, such as "build-cache"."""
    return "/system/df?" + urlencode({"type": kinds, "verbose": 1}, doseq=True)


def read_usage(content: Json) -> EngineUsage:
    """Read the response to a `usage_path`."""
    images = content.get("ImageUsage") or {}
    containers = content.get("ContainerUsage") or {}
    build_cache = content.get("BuildCacheUsage") or {}
    return EngineUsage(
        images_bytes=images.get("TotalSize", content.get("LayersSize")),
        containers=containers.get("Items") or content.get("Containers") or [],
        build_cache=build_cache.get("Items") or content.get("BuildCache") or [],
    )
