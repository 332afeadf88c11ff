"""The version of Stackyard, from the tags and commits of git.

The build reads it with `source_version`, and packages carry the result.  So this module imports
only the standard library, and what a build does not need is imported on use.
"""

import functools
import os
import re
from pathlib import Path

LAST_RELEASE = "0.1.0"
"""Precedes all commits of a copy without tags."""

_ROOT = Path(__file__).resolve().parent.parent
_ARCHIVED = "$Format:%(describe:tags=true,match=v*)$", "$Format:%h$"
"""Tag and commit of a tree that ``git archive`` has written."""


@functools.cache
def package_version() -> str:
    """Return the version of the running code, such as ``0.1.1.dev150+g6ad1bf7``.

    In a checkout this is the present commit, whatever was installed from it earlier.
    """
    if found := _checkout_version(_ROOT):
        return found
    from importlib.metadata import PackageNotFoundError, version

    try:
        return version("stackyard")
    except PackageNotFoundError:
        return source_version()


def source_version(root: Path = _ROOT, archived: tuple[str, str] = _ARCHIVED) -> str:
    """Return the version of a source tree: a checkout, an archive of git, or neither."""
    if found := _checkout_version(root):
        return found
    description, commit = archived
    if commit.startswith("$"):
        return f"{next_version(LAST_RELEASE)}.dev0"
    if description.startswith("%"):  # git before 2.32 does not know the placeholder
        description = ""
    return version_of(description or commit)


def version_of(description: str, commits: int = 0) -> str:
    """Convert the output of ``git describe``.

    Args:
        description: a tag such as ``v0.1.0``, the number of commits since and the last one, as in
            ``v0.1.0-150-g6ad1bf7``; or only a commit. ``-dirty`` follows if files were changed.
        commits: the number of commits if there is no tag.
    """
    clean = description.removesuffix("-dirty")
    changed = ".dirty" if clean != description else ""
    found = re.fullmatch(r"v(?P<tag>.+?)(?:-(?P<commits>\d+)-g(?P<commit>[0-9a-f]+))?", clean)
    if found is None:
        return f"{next_version(LAST_RELEASE)}.dev{commits}+g{clean}{changed}"
    if not changed and int(found["commits"] or 0) == 0:
        return found["tag"]
    commit = f"g{found['commit']}" if found["commit"] else ""
    local = f"{commit}{changed}".lstrip(".")
    return f"{next_version(found['tag'])}.dev{found['commits'] or 0}+{local}"


def next_version(version: str) -> str:
    """Return the version that follows a release: its last number is one higher."""
    return re.sub(r"(?<!\d)\d+$", lambda number: str(int(number[0]) + 1), version)


def _checkout_version(root: Path) -> str | None:
    """Describe the commit of a checkout; None if it is none, or git is missing or refuses."""
    if not (root / ".git").exists():
        return None
    described = _git(root, "describe", "--tags", "--long", "--always", "--dirty", "--match=v*")
    if not described:
        return None
    has_tag = described.startswith("v")
    return version_of(
        described, 0 if has_tag else int(_git(root, "rev-list", "--count", "HEAD") or 0)
    )


def _git(root: Path, *command: str) -> str:
    import subprocess

    # Root may run the checkout of a user; and the variables that git sets for hooks are about
    # another repository.
    trusted = ("-c", f"safe.directory={root}", "--no-optional-locks")
    environment = {name: value for name, value in os.environ.items() if name[:4] != "GIT_"}
    try:
        done = subprocess.run(
            ["git", "-C", root, *trusted, *command],
            env=environment, capture_output=True, text=True, timeout=10, check=True,
        )  # fmt: skip
    except (OSError, subprocess.SubprocessError):
        return ""
    return done.stdout.strip()
