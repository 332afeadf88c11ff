"""Runs the tests of the dashboard's pure modules, which are in `dashboard_modules.mjs`."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[4] / "cluster/api/dashboard"
LIMIT_S = 60


@pytest.mark.skipif(not shutil.which("node"), reason="Node is not installed")
def test_pure_modules(tmp_path: Path) -> None:
    shutil.copytree(PAGE, tmp_path / "page")
    (tmp_path / "package.json").write_text('{"type": "module"}')  # as browsers read them
    done = subprocess.run(
        ["node", "--test", str(Path(__file__).with_name("dashboard_modules.mjs"))],
        env={**os.environ, "PAGE": str(tmp_path / "page")},
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
