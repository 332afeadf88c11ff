"""Paths that are too large for a secret follow the same rules as small ones, also with a token."""

import hashlib
import json
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tools.lab.cluster import MANAGER, Cluster, idle, wait_for
from tools.workloads.deploying_machines import Machine, laptop


@contextmanager
def with_token(cluster: Cluster) -> Iterator[Machine]:
    token = cluster.stack("token", "create", "large", "--stack", "shop", "--expires", "1d").stdout
    try:
        with laptop(cluster) as machine:
            machine.variables = {**machine.variables, "STACK_TOKEN": token.strip()}
            yield machine
    finally:
        cluster.stack("token", "rm", "large")


def output_of(cluster: Cluster, service: str, script: str) -> list[str]:
    [task] = cluster.wait_running(service, 1)
    return cluster.docker("exec", task.id, "sh", "-ec", script, host=task.host).stdout.split()


def random_file(path: Path, size_bytes: int) -> str:
    """Write a file, and return what `md5sum` says of it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content := os.urandom(size_bytes))
    return hashlib.md5(content, usedforsecurity=False).hexdigest()


@pytest.mark.variant(of="test_a_database_and_a_large_file_arrive_after_a_killed_deployment")
def test_a_token_deploys_edits_and_rolls_back_a_large_clone(cluster: Cluster) -> None:
    on_workers = idle(placement={"constraints": ["node.role == worker"]})
    services = {
        "app": {**on_workers, "volumes": [".:/app"]},
        "web": {**on_workers, "user": "65534", "volumes": ["../media:/media:ro"]},
    }
    with with_token(cluster) as machine:
        project, media = machine.directory / "shop", machine.directory / "media"
        model = random_file(project / "model.bin", 5 << 20)
        film = random_file(media / "film", 9 << 20)
        (media / ".env").touch(0o600)
        (project / "compose.yml").write_text(json.dumps({"services": services}))
        (project / "main.py").write_text("first")
        assert machine.run(project, "sh", "-ec", "git init; git add .").returncode == 0
        code = "md5sum </app/model.bin; cat /app/main.py"
        served = "md5sum </media/film; cat /media/.env || echo private"

        machine.deploy(project, "--resolve-image", "never")
        assert output_of(cluster, "shop_app", code) == [model, "-", "first"]
        assert output_of(cluster, "shop_web", served) == [film, "-", "private"]
        assert cluster.rows("image", "ls") == []
        with cluster.unchanged("shop_app", "shop_web"):
            assert "Sending" not in machine.deploy(project, "--resolve-image", "never")
            # The managers lose the files, as after a restore from a backup without images.
            shutil.rmtree(cluster.lab.host(MANAGER).directory / "stackd/images/blobs")
            assert "MB of ." in machine.deploy(project, "--resolve-image", "never")

        (project / "main.py").write_text("second")
        web = cluster.container_ids("shop_web")
        said = machine.deploy(project, "--resolve-image", "never")
        assert cluster.container_ids("shop_web") == web
        assert re.search(r"Sending [\d.]+ kB of \. to the managers", said), said
        assert output_of(cluster, "shop_app", code) == [model, "-", "second"]
        assert machine.run(project, "stack", "rollback", "shop").returncode == 0
        assert output_of(cluster, "shop_app", code) == [model, "-", "first"]

        [task] = cluster.containers("shop_app")
        cluster.stack("node", "update", "--availability", "drain", f"h{task.host}")
        wait_for(
            "the service on the other worker",
            lambda: any(one.host != task.host for one in cluster.containers("shop_app")),
        )
        assert output_of(cluster, "shop_app", code) == [model, "-", "first"]
