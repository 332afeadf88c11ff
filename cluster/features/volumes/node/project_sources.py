"""Finds out whether a directory that a volume has taken over also has a project's own files.

The next deployment needs those where they are, so `host_directories` does not move them. The
cluster does not know what a client reads, so this looks at the project itself. All functions block.
"""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

lazy import yaml  # most nodes never need it

from cluster.engine.directory_trees import ENVIRONMENT
from stack.engine_api.host_paths import PLACEHOLDERS

_OF_PROJECTS: Final = ("Dockerfile*", "compose*.y*ml", "docker-compose*.y*ml")

_KEYS_OF_FILES: Final = frozenset(
    {"build", "context", "dockerfile", "env_file", "label_file", "file", "path", "include"}
)
"""The keys of a compose file whose values the client reads."""

_MAX_YAML_BYTES: Final = 1 << 20  # a larger file is no compose file
_GIT_TIMEOUT_S: Final = 60


def why_read(directory: Path) -> str:
    """Return why deployments need the present files of a directory; "" if they do not."""
    for pattern in _OF_PROJECTS:
        if file := next(directory.glob(pattern), None):
            return f"it has the project's {file.name}"
    for path in _read_paths(directory):
        if path.is_relative_to(directory):
            return f"deployments read {path}"
    return ""


def why_source(directory: Path) -> str:
    """Return why some files of a directory may be a project's source; "" if none are."""
    real = directory.resolve()
    checkout = next((one for one in (real, *real.parents) if (one / ".git").exists()), None)
    tracked = _tracked_names(checkout, real) if checkout else None
    if tracked is not None:
        return "git tracks files in it" if tracked - PLACEHOLDERS else ""
    is_built = any(map(directory.is_relative_to, _read_paths(directory)))
    return "an image may be built from it" if is_built else ""


def _read_paths(directory: Path) -> Iterator[Path]:
    """Yield the relative paths that the compose files above a directory have the client read."""
    for project in directory.parents:
        for file in project.glob("*.y*ml"):
            relative = (text for text in _values_in(file) if not text.startswith("/"))
            yield from (Path(os.path.normpath(project / text)) for text in relative)


def _values_in(file: Path) -> Iterator[str]:
    """Yield the values of `_KEYS_OF_FILES`. The file is only scanned, so any tag is accepted."""
    with contextlib.suppress(OSError, yaml.YAMLError):
        if not file.is_file() or file.stat().st_size > _MAX_YAML_BYTES:
            return
        key = ""
        is_key = False
        for token in yaml.scan(file.read_bytes()):
            if isinstance(token, yaml.ScalarToken):
                if is_key:
                    key = token.value
                elif key in _KEYS_OF_FILES:
                    yield token.value
            is_key = isinstance(token, yaml.KeyToken)


def _tracked_names(checkout: Path, directory: Path) -> set[str] | None:
    """Return the names of the files that git tracks below a directory; None if git cannot tell.

    The checkout is another user's, so git may neither fetch nor run a program that it configures.
    """
    places = (f"--git-dir={checkout / '.git'}", f"--work-tree={checkout}")
    without_programs = ("-c", "core.fsmonitor=", "-c", f"core.hooksPath={os.devnull}")
    try:
        listed = subprocess.run(
            ("git", "-C", directory, *places, *without_programs, "ls-files", "-z"),
            env={**ENVIRONMENT, "GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": ""},
            capture_output=True,
            timeout=_GIT_TIMEOUT_S,
            check=True,
        )
    except OSError, subprocess.SubprocessError:
        return None
    return {Path(path).name for path in os.fsdecode(listed.stdout).split("\0")[:-1]}
