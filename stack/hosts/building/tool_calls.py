"""Runs the programs that a build needs, such as pip."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from stack.hosts.building.errors import BuildError

_SHOWN_LINES: Final = 3
"""The reason for a failure is in the last lines of a program's output."""


def run(
    *command: str | Path, cwd: Path | None = None, variables: Mapping[str, str] | None = None
) -> str:
    """Run a command and return what it prints.

    Python writes no bytecode meanwhile, which would end up in the packages.

    Raises:
        BuildError: it failed; the message has the program's own words.
    """
    others = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    done = subprocess.run(
        command,
        cwd=cwd,
        env={**others, "PYTHONDONTWRITEBYTECODE": "1", **(variables or {})},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    if done.returncode:
        said = " / ".join((done.stderr or done.stdout).strip().splitlines()[-_SHOWN_LINES:])
        raise BuildError(f"{' '.join(map(str, command[:4]))} failed: {said}")
    return done.stdout
