"""Finds the third-party programs that `scripts/fetch-test-tools` has installed."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tools.lab.host import ROOT


def tool(name: str) -> Path:
    """The directory of a tool; the test is skipped where it cannot be had."""
    directory = ROOT / ".lab/tools" / name
    if not directory.exists():
        fetch = [str(ROOT / "scripts/fetch-test-tools"), name]
        done = subprocess.run(fetch, capture_output=True, text=True, check=False)
        if done.returncode:
            pytest.skip(f"{name} cannot be fetched here: {done.stderr.strip()}")
    return directory
