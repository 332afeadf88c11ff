"""The backup before a deployment, with the other ways to deploy and after the loss of a node."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import WORKERS, Cluster, lean

QUICK = ("--stable", "0", "--resolve-image", "never")
ROLLBACK = ("rollback", "--stable", "0", "--with-data", "risky")


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    """Leaves no backups."""
    yield cluster
    cluster.restore()
    for volume in ("risky_rows", "risky_pages"):
        cluster.stack("backup", "rm", "--yes", volume, code=None)


def release(
    cluster: Cluster, migration: str, constraint: str = "node.role==worker", volume: str = "rows"
) -> list[str]:
    """Return the options for a file whose job runs a script in the service's volume."""
    placement = {"constraints": [constraint]}
    app = {**lean(placement=placement), "volumes": [f"{volume}:/rows"], "stop_grace_period": "0s"}
    job = {**app, "deploy": {"placement": placement}, "x-stack": {"pre_deploy": True}}
    job["entrypoint"] = ["sh", "-c", f"cd /rows; {migration}"]
    volumes = {volume: {"x-stack": {"backups": 1, "before_deploy": True, "verify": False}}}
    services = {"app": app, "migrate": job}
    return ["-c", cluster.compose_file({"name": "risky", "services": services, "volumes": volumes})]


def files(cluster: Cluster) -> list[str]:
    [container] = cluster.wait_running("risky_app", 1)
    return cluster.enter(container, "ls", "/rows").stdout.split()


def test_an_atomic_release_is_undone_after_its_node_is_lost(cluster: Cluster) -> None:
    first = cluster.stack("deploy", *release(cluster, "touch schema"), *QUICK)
    assert "Backing up" not in first.stdout, "the volume has no data yet"
    [container] = cluster.wait_running("risky_app", 1)
    cluster.enter(container, "touch", "/rows/column")
    failing = release(cluster, "rm -f column; false")
    for _ in range(2):
        said = cluster.stack("deploy", "--atomic", *failing, *QUICK, code=3).stderr
        assert "`stack rollback risky 1 --with-data`" in said
    assert files(cluster) == ["schema"], "no automatic rollback restores data"

    cluster.lab.poweroff(container.host)
    cluster.wait_for_node(container.host, "down")
    assert "stack backup restore risky_rows" in cluster.stack(*ROLLBACK, code=1).stderr
    cluster.stack("backup", "restore", "--yes", "risky_rows")
    assert files(cluster) == ["schema"]
    assert "the former data stays in" in cluster.stack(*ROLLBACK).stdout, "no node can back it up"
    assert files(cluster) == ["column", "schema"]


@pytest.mark.variant(of="test_an_atomic_release_is_undone_after_its_node_is_lost")
def test_up_and_a_plan_back_up_on_the_only_node_that_fits(cluster: Cluster, tmp_path: Path) -> None:
    cluster.stack("node", "update", "--label-add", "risky=yes", f"h{WORKERS[0]}")
    only = "node.labels.risky==yes"
    volume = "pages"  # the node that the other test has lost may still have that test's volume
    cluster.stack("deploy", *release(cluster, "touch first", only, volume), *QUICK)
    said = cluster.stack(
        "up", "-d", *release(cluster, "mv first second", only, volume), *QUICK
    ).stdout
    assert "does not survive the loss of" in said

    third = release(cluster, "mv second third", only, volume)
    plan = str(tmp_path / "plan.json")
    cluster.stack("diff", *third, "--resolve-image", "never", "-o", plan, code=None)
    lines = cluster.stack("deploy", *third, *QUICK, "--plan", plan, "--output", "json").stdout
    assert "backup" in {json.loads(line)["event"] for line in lines.splitlines()}
    token = {"STACK_TOKEN": cluster.stack("token", "create", "r", "--stack=risky").stdout.strip()}
    with cluster.unchanged("risky_app"):  # the token may not use the network of the host
        said = cluster.stack(*ROLLBACK, "1", env=token, code=1).stderr
    assert "--allow" in said
    assert "--with-data" not in said, "it is refused before it begins, and needs no way to finish"
    cluster.stack("token", "rm", "r")
    cluster.stack(*ROLLBACK, "1")
    assert files(cluster) == ["first"]

    cluster.stack("rm", "risky")
    again = release(cluster, "mv first fourth", only, volume)
    assert "Backing up risky_pages" in cluster.stack("deploy", *again, *QUICK).stdout
    assert files(cluster) == ["fourth"]
    cluster.stack(*ROLLBACK)
    assert files(cluster) == ["first"]

    cluster.stack("rm", "risky")
    cluster.stack("deploy", *release(cluster, "true", only, volume), *QUICK, "--no-backup")
    assert "has no backup" in cluster.stack(*ROLLBACK, "1", code=1).stderr
