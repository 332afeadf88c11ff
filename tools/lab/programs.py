"""Finds the third-party programs that `scripts/fetch-test-tools` has installed."""

import os
import subprocess
from pathlib import Path
from typing import NoReturn

import pytest

from tools.lab.host import ROOT
from tools.support.packages import LAST_RELEASE

REQUIRE_TOOLS = "STACKYARD_REQUIRE_TOOLS"
"""The variable that `scripts/test` sets, so that no test is skipped for a missing tool."""


def missing_tool(reason: str) -> NoReturn:
    """End a test whose tool is missing: it fails under `scripts/test`, and is skipped otherwise."""
    if os.environ.get(REQUIRE_TOOLS):
        pytest.fail(reason)
    pytest.skip(reason)


def tool(name: str) -> Path:
    """Return the directory of a tool, which is fetched if necessary; see `missing_tool`."""
    directory = ROOT / ".lab/tools" / name
    if not directory.exists():
        fetch = [str(ROOT / "scripts/fetch-test-tools"), name]
        done = subprocess.run(fetch, capture_output=True, text=True, check=False)
        if done.returncode:
            missing_tool(f"{name} cannot be fetched here: {done.stderr.strip()}")
    return directory


def released_checkout() -> Path:
    """Return the code of the last release, with its programs in `.venv/bin`."""
    return tool(f"stackyard-{LAST_RELEASE}")


def released_client() -> str:
    """Return the `stack` of the last release."""
    return str(released_checkout() / ".venv/bin/stack")
