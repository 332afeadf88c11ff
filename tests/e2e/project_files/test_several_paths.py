"""Paths that fit into a deployment one by one, but not together."""

import json
from pathlib import Path

import pytest

from tools.lab.cluster import Cluster, lean


@pytest.mark.variant(of="test_paths_beyond_one_request_are_stored")
def test_all_paths_arrive_and_a_second_deployment_changes_nothing(
    cluster: Cluster, tmp_path: Path
) -> None:
    for name in "abcde":
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(name * 3_000_000)
    mounts = ["./a:/m/a:ro", "./b:/m/b:ro", "./c:/m/c:ro", "./d:/m/d", "./e:/m/e"]
    file = tmp_path / "compose.yaml"
    file.write_text(json.dumps({"services": {"web": {**lean(), "volumes": mounts}}}))
    options = ("-c", str(file), "--resolve-image", "never", "several")
    cluster.stack("deploy", "--stable", "0", *options)
    counted = cluster.stack("exec", "-T", "several_web", "sh", "-c", "cat /m/*/file | wc -c")
    assert int(counted.stdout) == 15_000_000
    cluster.stack("diff", *options)
