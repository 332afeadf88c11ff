"""Checks unit files with systemd's own parser."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest


def assert_systemd_accepts(directory: Path) -> None:
    """Verify the services in a directory, which may depend on Docker's."""
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd is not installed")
    if not Path("/run/systemd").exists() and not os.access("/run", os.W_OK):
        pytest.skip("systemd-analyze needs /run/systemd, which only root can create")
    units = sorted(directory.glob("*.service"))
    (directory / "docker.service").write_text("[Service]\nExecStart=/bin/true\n")
    command = ["systemd-analyze", "verify", "--man=no", *units]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert str(directory) not in done.stderr, done.stderr  # an unknown option is only a warning
