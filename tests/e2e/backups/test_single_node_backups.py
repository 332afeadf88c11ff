"""A cluster of one node can undo a release with its data, and gets real backups with a second."""

from collections.abc import Iterator

import pytest

from tools.lab.cluster import WORKERS, Cluster, lean, wait_for


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    """Only h1 is in the cluster."""
    for host in WORKERS:
        node_id = cluster.node(host)["ID"]
        cluster.stack("cluster", "leave", "--force", host=host)
        cluster.stack("node", "rm", "--force", node_id)
    yield cluster
    cluster.stack("rm", "shop", code=None)
    cluster.restore()
    cluster.stack("backup", "rm", "shop_data", code=None)


def release(cluster: Cluster, image: str, stack: str = "shop") -> str:
    """Deploy a service that appends the name of its image to a file at each start."""
    script = f"echo {image} >> /data/releases; trap exit TERM; sleep 100000 & wait"
    db = lean(update_config={"monitor": "1s"})
    db |= {"image": image, "command": ["sh", "-c", script], "volumes": ["data:/data"]}
    volumes = {"data": {"x-stack": {"backups": 1, "before_deploy": True, "verify": False}}}
    if stack == "plain":
        volumes = {"data": {}}
    file = cluster.compose_file({"services": {"db": db}, "volumes": volumes})
    done = cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", stack)
    return done.stdout + done.stderr


def check_a_plain_file(cluster: Cluster) -> None:
    """Its release can be undone, and its backups go with its volume."""

    def releases() -> list[str]:
        return cluster.stack("exec", "plain_db", "cat", "/data/releases").stdout.split()

    assert "Backing up" not in release(cluster, "stackyard/test:1", "plain")
    assert "Backing up plain_data" in release(cluster, "stackyard/hello:1", "plain")
    cluster.stack("rollback", "plain", "--with-data", "--stable", "0")
    assert releases() == ["stackyard/test:1"] * 2

    stored = cluster.lab.host(1).directory / "data/stackyard-copies/plain_data"
    assert any(stored.glob("[!._]*"))
    cluster.stack("rm", "plain")
    cluster.stack("volume", "rm", "--yes", "plain_data")
    assert "plain_data" not in cluster.stack("cluster", "doctor", code=None).stdout
    release(cluster, "stackyard/hello:1", "plain")
    assert releases() == ["stackyard/hello:1"]
    wait_for("the backups to go", lambda: not any(stored.glob("[!._]*")))
    cluster.stack("rm", "plain")
    cluster.stack("volume", "rm", "--yes", "plain_data")


def test_the_backup_stays_on_the_node_until_a_second_one_joins(cluster: Cluster) -> None:
    def backups() -> list[tuple[str, str]]:
        return [
            (row["Location"], row["State"]) for row in cluster.rows("backup", "ls", "shop_data")
        ]

    def problems() -> str:
        return cluster.stack("cluster", "doctor", "--json", code=None).stdout

    check_a_plain_file(cluster)
    release(cluster, "stackyard/test:1")
    wait_for("the volume to be reported", lambda: cluster.rows("volume", "ls"))
    assert "does not survive the loss of h1" in release(cluster, "stackyard/hello:1")
    assert backups() == [("h1", "same node, not enough")]
    assert "has backups only on its own node" in problems()
    assert cluster.metric("stackyard_volume_copies_missing", "shop_data") == [1]

    cluster.stack("rollback", "shop", "--with-data", "--stable", "0")
    releases = cluster.stack("exec", "shop_db", "cat", "/data/releases").stdout.split()
    assert releases == ["stackyard/test:1"] * 2

    kept = len(backups())
    cluster.join(2)
    wait_for("a backup on the new node", lambda: ("h2", "ok") in backups(), pause_s=1)
    assert [location for location, _ in backups()].count("h1") == kept
    assert "own node" not in problems()
