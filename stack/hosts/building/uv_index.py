"""Finds the mirror of PyPI that `uv tool install` uses, so that `libraries` can give it to pip."""

import os
import re
import tomllib
from pathlib import Path
from typing import Any

from stack.hosts.building.errors import BuildError


def index_of_variables() -> str:
    """Return the index that uv's variables name, or ""."""
    index = os.environ.get("UV_DEFAULT_INDEX") or os.environ.get("UV_INDEX_URL") or ""
    return re.sub(r"^[\w.-]+=", "", index)  # uv allows NAME=URL


def index_of_files() -> str:
    """Return the index that the user's or the system's `uv.toml` puts in place of PyPI, or "".

    As in uv, a default ``[[index]]`` of either file comes before an ``index-url``.

    Raises:
        BuildError: a file cannot be read, or is invalid.
    """
    defaults = []
    urls = []
    for path in _files():
        try:
            settings: Any = tomllib.loads(path.read_text())
            defaults += [one["url"] for one in settings.get("index", ()) if one.get("default")]
        except (OSError, ValueError) as error:
            raise BuildError(f"{path}: {error}") from None
        except AttributeError, KeyError, TypeError:
            raise BuildError(f"{path}: index: expected [[index]] tables with a url") from None
        urls.append(settings.get("index-url"))
    return str(next(filter(None, [*defaults, *urls]), ""))


def _files() -> list[Path]:
    """Return the files in their order of precedence; uv's tools ignore those of projects."""
    if named := os.environ.get("UV_CONFIG_FILE"):
        return [Path(named)]
    if os.environ.get("UV_NO_CONFIG", "").lower() in {"1", "true", "yes", "on"}:
        return []
    of_user = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
    of_system = (os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")
    return [*_first_file([of_user]), *_first_file([*filter(None, of_system), "/etc"])]


def _first_file(directories: list[str | Path]) -> list[Path]:
    paths = [Path(directory, "uv/uv.toml") for directory in directories]
    return [path for path in paths if os.access(path, os.F_OK)][:1]
