"""`stack backup restore --to-volume` fills staging from production's backups, which it leaves alone."""

import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tools.lab.cluster import Cluster, lean, wait_for
from tools.lab.host import ROOT

KEYS = {"backups": 1, "every": "744h", "verify": False}
DUMP = {"dump": ["cat", "/rows/file"], "restore": ["sh", "-c", "sed s/$$/-read/ > /rows/file"]}
START = "test -e /rows/file || echo new | tee /rows/file /files/file /files/below/file"


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    """Production runs on h2, and has backups on h3."""
    cluster.stack("node", "update", "--availability", "pause", "h1")
    deploy(cluster, "shop", "h2")
    write(cluster, "shop", "backed-up")
    back_up(cluster, "shop")
    write(cluster, "shop", "later")
    yield cluster
    cluster.restore()
    for name in {row["Volume"] for row in cluster.rows("backup", "ls")}:
        cluster.stack("backup", "rm", name, code=None)


def deploy(cluster: Cluster, stack: str, host: str) -> None:
    db = lean(placement={"constraints": [f"node.hostname=={host}"]})
    db["volumes"] = ["files:/files", "/files/below", "rows:/rows"]
    db["command"] = ["sh", "-c", f"{START}; trap exit TERM; sleep 100000 & wait"]
    volumes = {"files": {"x-stack": KEYS}, "rows": {"x-stack": KEYS | DUMP}}
    file = cluster.compose_file({"services": {"db": db}, "volumes": volumes})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", stack)


def back_up(cluster: Cluster, stack: str) -> None:
    def has_all_volumes() -> bool:
        listed = cluster.api("GET", "/stackyard/volumes")["Copies"]
        return sum(item["Name"].startswith(stack) and item["Wanted"] for item in listed) == 3

    wait_for("the anonymous volume to join the others", has_all_volumes)
    cluster.stack("backup", "run", f"{stack}_files")


def write(cluster: Cluster, stack: str, text: str) -> None:
    [container] = cluster.wait_running(f"{stack}_db", 1)
    cluster.enter(
        container, "sh", "-c", f"echo {text} | tee /rows/file /files/file /files/below/file"
    )


def read(cluster: Cluster, stack: str, *paths: str) -> list[str]:
    [container] = cluster.wait_running(f"{stack}_db", 1)
    return cluster.enter(container, "cat", *(f"{path}/file" for path in paths)).stdout.split()


def restore(cluster: Cluster, volume: str, stack: str, *options: str, code: int = 0) -> str:
    words = ("backup", "restore", f"shop_{volume}", "--to-volume", f"{stack}_{volume}", *options)
    done = cluster.stack(*words, code=code)
    return done.stdout + done.stderr


def production(cluster: Cluster) -> Any:
    """What must not change: its container, the snapshots of its node, and its backups."""
    [container] = cluster.containers("shop_db")
    log = cluster.lab.host(2).log("stackd").read_text().splitlines()
    freezes = [line for line in log if "step=freeze" in line and "shop_" in line]
    assert freezes, "those of its own backup"
    listed = cluster.api("GET", "/stackyard/volumes")["Copies"]
    backups = [item["Kept"] for item in listed if item["Name"].startswith("shop_")]
    return container.id, freezes, backups, read(cluster, "shop", "/files", "/rows")


def as_token(cluster: Cluster, stack: str) -> subprocess.CompletedProcess[str]:
    token = cluster.stack("token", "create", stack, f"--stack={stack}", "--remote").stdout.strip()
    command = ("env", f"STACK_TOKEN={token}", str(ROOT / ".venv/bin/stack"))
    try:
        wait_for(
            "the port", lambda: not cluster.lab.enter(2, *command, "ls", check=False).returncode
        )
        words = ("backup", "restore", "shop_rows", "--to-volume", "staging_rows", "--yes")
        return cluster.lab.enter(2, *command, *words, check=False)
    finally:
        cluster.stack("token", "rm", stack)


def test_staging_gets_files_and_dumps_and_production_notices_nothing(cluster: Cluster) -> None:
    before = production(cluster)
    deploy(cluster, "staging", "h3")
    back_up(cluster, "staging")

    with cluster.unchanged("staging_db"):
        said = restore(cluster, "files", "staging", "--dry-run")
        assert "for a moment: staging_db.\n" in said
        assert "set aside" in said
        assert "add --yes" in restore(cluster, "files", "staging", code=1)
        for stack in ("shop", "staging"):
            assert f"deploy token {stack} " in as_token(cluster, stack).stderr

    assert "shop_rows belongs with shop_files" in restore(cluster, "files", "staging", "--yes")
    assert read(cluster, "staging", "/files", "/files/below") == ["backed-up"] * 2
    restore(cluster, "rows", "staging", "--yes")
    assert read(cluster, "staging", "/rows") == ["backed-up-read"]
    cluster.stack("backup", "run", "staging_files")
    states = [row["State"] for row in cluster.rows("backup", "ls", "staging_files")]
    assert (states[0], states[-1]) == ("not enough", "stale"), "it is pinned to its node"

    restore(cluster, "rows", "preview")
    deploy(cluster, "preview", "h3")
    assert read(cluster, "preview", "/rows") == ["backed-up-read"]
    assert production(cluster) == before
