"""Reads from the labels of a secret which paths of a project it holds, and in which versions.

`stack.engine_api.project_files` defines the archives, whose content no client can read back.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from stack.engine_api.project_files import ARCHIVE_LABEL

PATH_DIGESTS_LABEL: Final = "com.stackyard.path-digests"
"""On an archive: the start of a `content_digest` for each of its paths, separated by spaces."""


def archived_paths(labels: Mapping[str, str] | None) -> tuple[str, ...]:
    """Return the paths that a secret holds; none unless it is an archive."""
    try:
        return msgspec.json.decode((labels or {})[ARCHIVE_LABEL], type=tuple[str, ...])
    except (KeyError, msgspec.DecodeError):
        return ()


def path_versions(name: str, labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return for each path in the secret `name` a text that differs when its content does."""
    paths, digests = archived_paths(labels), (labels or {}).get(PATH_DIGESTS_LABEL, "").split()
    return dict.fromkeys(paths, name) | dict(zip(paths, digests, strict=False))


def shown_path(path: str) -> str:
    """Return a path of the project as a compose file writes it."""
    return path if path.partition("/")[0] in {".", ".."} else f"./{path}"
