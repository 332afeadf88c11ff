"""The version of Stackyard. The build runs this file, so it imports only the standard library.

The version is in the source and not in git's tags, which forks, shallow clones and mirrors often
lack. Between releases the commit's time and ID are added, because upgrades tell builds apart by
their versions. Uncommitted changes do not show.
"""

import functools
import os
from contextlib import suppress
from pathlib import Path

VERSION = "0.8.0.dev"
"""This release; between releases the next one with ``.dev``, such as ``0.8.0.dev``."""

_GIT_TIMEOUT_S = 10
"""A git that hangs, as on a network file system, must not hold up a command or a daemon."""

_ROOT = Path(__file__).resolve().parent.parent


@functools.cache
def package_version() -> str:
    """Return the version of the running code: that of its checkout, or else of its package."""
    if VERSION.endswith(".dev") and not (_ROOT / ".git").exists():
        from importlib.metadata import PackageNotFoundError, version

        with suppress(PackageNotFoundError):
            return version("stackyard")
    return source_version()


def source_version() -> str:
    """Return the release, or add the commit's time and ID: ``0.8.0.dev1798761600+g6ad1bf7``."""
    if not VERSION.endswith(".dev"):
        return VERSION
    import subprocess

    # Root may run the checkout of a user, which git reads only if it is named explicitly.
    git = ["git", f"--git-dir={_ROOT / '.git'}", "log", "-1", "--abbrev=7", "--format=%ct+g%h"]
    path = {"PATH": os.environ.get("PATH", os.defpath)}
    with suppress(OSError, subprocess.SubprocessError):
        done = subprocess.run(
            git, env=path, capture_output=True, text=True, timeout=_GIT_TIMEOUT_S, check=True
        )
        return VERSION + done.stdout.strip()
    return f"{VERSION}0"
