"""Asks git for the commit that a project is deployed from, which `record` adds to the inputs.

Git finds the repository itself, unlike in `stack.project_files.tracked`. So it refuses the checkout
of another user, whose configuration could name programs for ``git status`` to run.
"""

import os
from pathlib import Path
from typing import Final
lazy import subprocess  # slow to import

from stack.engine_api.deployment_inputs import Commit

_TIMEOUT_S: Final = 10
"""A note in the history must not hold a deployment up."""


def commit_of(directory: str, *, is_built: bool | None) -> Commit | None:
    """Return the commit of a directory; None if git tracks nothing in it, or cannot tell."""
    path = Path(directory).resolve()
    if not any(os.path.lexists(above / ".git") for above in (path, *path.parents)):
        return None
    try:
        if not _git(directory, "ls-files"):
            return None
        newest = _git(directory, "log", "-1", "--no-show-signature", "--format=%h %s")
        changes = _git(directory, "status", "--porcelain", "--untracked-files=no")
    except OSError, subprocess.SubprocessError:
        return None
    short_id, _, subject = newest.partition(" ")
    return Commit(id=short_id, subject=subject, has_changes=bool(changes), is_built=is_built)


def _git(directory: str, *arguments: str) -> str:
    # In a hook, git's variables name another repository or index.
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("GIT_")}
    words = ["git", "--no-optional-locks", "-C", directory, *arguments]
    done = subprocess.run(words, env=inherited, capture_output=True, timeout=_TIMEOUT_S, check=True)
    return done.stdout.decode(errors="replace").strip()
