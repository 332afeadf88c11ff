"""The benchmark of the control plane starts its cluster and returns figures."""

import json
import subprocess
from pathlib import Path

import pytest

from tools.lab.host import ROOT

pytestmark = pytest.mark.timeout(300)


@pytest.mark.variant(of="test_every_benchmark_cleans_up_at_a_signal")
def test_the_benchmark_measures_a_cluster_without_engines(
    tmp_path: Path,
) -> None:
    options = ("--only", "create", "--sizes", "2", "--rounds", "1")
    figures = tmp_path / "figures.json"
    command = [ROOT / "scripts/bench/control_plane", *options, "--json", figures]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert figures.exists(), done.stderr[-3000:]
    assert json.loads(figures.read_text())
