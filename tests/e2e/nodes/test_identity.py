"""Certificates and keys of a running cluster: root rotation, locked managers and backups."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.conftest import Measure
from tests.e2e.nodes.node_keys import is_wrapped
from tools.lab.cluster import HOSTS, MANAGER, Cluster, idle, lean, wait_for

AWAY = 3


def tls_status(cluster: Cluster) -> dict[str, str]:
    """The state of each node's certificate in `docker node ls`, by host name."""
    listed = cluster.docker("node", "ls", "--format", "{{.Hostname}} {{.TLSStatus}}").stdout
    return dict(line.split(maxsplit=1) for line in listed.splitlines())


def swarm(cluster: Cluster) -> dict[str, Any]:
    found: dict[str, Any] = cluster.api("GET", "/swarm")
    return found


def test_the_root_is_rotated_while_a_node_is_away(cluster: Cluster, measure: Measure) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    cluster.wait_running("shop_web", 3)
    before, kept = swarm(cluster), cluster.container_ids("shop_web")
    with measure("replace the root of three nodes"):
        cluster.docker("swarm", "ca", "--rotate", "--quiet")
    first = swarm(cluster)
    assert not first["RootRotationInProgress"]
    assert first["TLSInfo"]["TrustRoot"] != before["TLSInfo"]["TrustRoot"]
    assert first["JoinTokens"]["Worker"] != before["JoinTokens"]["Worker"]
    assert tls_status(cluster) == {"h1": "Ready", "h2": "Ready", "h3": "Ready"}
    assert cluster.container_ids("shop_web") == kept

    cluster.lab.kill_stackd(AWAY)
    cluster.wait_for_node(AWAY, "down")
    with measure("replace the root while a node is away"):
        cluster.stack("cluster", "ca", "--rotate")
    second = swarm(cluster)
    assert second["TLSInfo"]["TrustRoot"] != first["TLSInfo"]["TrustRoot"]
    expected = {"h1": "Ready", "h2": "Ready", "h3": "Needs Rotation"}
    wait_for("the others to trust the new root", lambda: tls_status(cluster) == expected)

    cluster.lab.start_stackd(AWAY)
    with measure("a node that slept through it is ready and has a new certificate"):
        cluster.wait_for_node(AWAY, "ready")
        wait_for("h3 to renew", lambda: tls_status(cluster)["h3"] == "Ready")
    cluster.wait_running("shop_web", 3)

    # The tokens of the new root let nodes in, the old ones do not.
    cluster.stack("cluster", "leave", host=AWAY)
    cluster.stack("node", "rm", "h3")
    manager = f"{cluster.address(MANAGER)}:2377"
    old = before["JoinTokens"]["Worker"]
    said = cluster.stack("cluster", "join", "--token", old, manager, host=AWAY, code=1)
    assert "another cluster" in said.stderr
    cluster.join(AWAY)
    cluster.wait_for_node(AWAY, "ready")


@pytest.fixture
def locking(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster, which is without a lock again afterwards, whatever became of it."""
    yield cluster
    if cluster.swarm_state(MANAGER)["LocalNodeState"] == "locked":
        cluster.stack("cluster", "leave", "--force")
    else:
        cluster.docker("swarm", "update", "--autolock=false")


def restart(cluster: Cluster, host: int) -> None:
    cluster.lab.kill_stackd(host)
    cluster.lab.start_stackd(host)


def test_a_locked_manager_needs_its_key_while_its_tasks_continue(
    locking: Cluster, measure: Measure
) -> None:
    cluster = locking
    cluster.deploy("till", {"web": lean(replicas=3)})
    cluster.wait_running("till_web", 3)
    kept = cluster.container_ids("till_web")
    said = cluster.docker("swarm", "update", "--autolock=true").stdout
    key = next(word for word in said.split() if word.startswith("SWMKEY-1-"))
    assert cluster.stack("cluster", "unlock-key", "-q").stdout.strip() == key
    node_key = cluster.lab.host(MANAGER).directory / "stackd" / "node-key"
    wait_for("the keys to be wrapped", lambda: is_wrapped(node_key))

    restart(cluster, MANAGER)
    wait_for("h1 to be locked", lambda: cluster.swarm_state(MANAGER)["LocalNodeState"] == "locked")
    refusal = cluster.docker("node", "ls", code=1).stderr
    assert "Swarm is encrypted and needs to be unlocked before it can be used" in refusal
    assert "is encrypted" in cluster.stack("ls", code=1).stderr
    assert "is locked" in cluster.stack("cluster", "doctor", code=1).stdout
    assert "--force" in cluster.stack("cluster", "leave", code=1).stderr
    wrong = key[:-4] + ("AAAA" if not key.endswith("AAAA") else "BBBB")
    assert "invalid key" in cluster.docker("swarm", "unlock", code=1, stdin=wrong).stderr
    assert cluster.swarm_state(MANAGER)["LocalNodeState"] == "locked"
    with measure("unlock a manager"):
        cluster.docker("swarm", "unlock", stdin=key)
    assert cluster.swarm_state(MANAGER)["LocalNodeState"] == "active"
    wait_for("all nodes to be ready", lambda: len(cluster._ready_ids()) == len(HOSTS))
    cluster.wait_running("till_web", 3)
    assert cluster.container_ids("till_web") == kept

    old = node_key.read_bytes()
    fresh = cluster.stack("cluster", "unlock-key", "--rotate", "-q").stdout.strip()
    assert fresh != key
    wait_for("another key to be asked for", lambda: is_wrapped(node_key, unlike=old))
    restart(cluster, MANAGER)
    wait_for("h1 to be locked", lambda: cluster.swarm_state(MANAGER)["LocalNodeState"] == "locked")
    said = cluster.stack("cluster", "unlock", code=1, env={"STACK_UNLOCK_KEY": key}).stderr
    assert "invalid key" in said
    cluster.stack("cluster", "unlock", env={"STACK_UNLOCK_KEY": fresh})
    cluster.docker("swarm", "update", "--autolock=false")
    wait_for("the keys to be in clear", lambda: not node_key.exists())
    restart(cluster, MANAGER)
    wait_for("h1 to lead", lambda: cluster.api("GET", "/swarm"))
    cluster.wait_running("till_web", 3)
    assert cluster.container_ids("till_web") == kept


COPY = 3
PASSPHRASE = {"STACK_BACKUP_PASSPHRASE": "correct horse battery"}


def test_a_cluster_is_restored_from_its_backup_on_another_host(
    cluster: Cluster, measure: Measure, tmp_path: Path
) -> None:
    copy = tmp_path / "cluster.backup"
    cluster.deploy("store", {"web": idle(replicas=2)})
    cluster.wait_running("store_web", 2)
    with measure("back up a cluster"):
        cluster.stack("backup", "cluster", "create", str(copy), env=PASSPHRASE)
    assert copy.stat().st_mode & 0o777 == 0o600
    assert b"store_web" not in copy.read_bytes()
    assert "file exists" in cluster.stack("backup", "cluster", "create", str(copy), code=2).stderr
    before = swarm(cluster)

    cluster.stack("cluster", "leave", host=COPY)
    for host in HOSTS:
        if host != COPY:
            cluster.lab.poweroff(host)
    wrong = {"STACK_BACKUP_PASSPHRASE": "another passphrase"}
    short = tmp_path / "short.backup"
    short.write_bytes(copy.read_bytes()[:-100])
    for file, passphrase, why in ((copy, wrong, "passphrase"), (short, PASSPHRASE, "truncated")):
        command = ("backup", "cluster", "restore", str(file))
        said = cluster.stack(*command, host=COPY, env=passphrase, code=1).stderr
        assert why in said
        assert cluster.swarm_state(COPY)["LocalNodeState"] == "inactive"
    with measure("restore on another host until all services run"):
        restored = cluster.stack(
            "backup", "cluster", "restore", str(copy), host=COPY, env=PASSPHRASE
        )
        wait_for(
            "all tasks to run on the one host",
            lambda: [c.host for c in cluster.containers("store_web")] == [COPY] * 2,
        )
    after = cluster.api("GET", "/swarm", host=COPY)
    assert after["ID"] == before["ID"]
    assert not set(after["JoinTokens"].values()) & set(before["JoinTokens"].values())
    assert "even if removed" in restored.stdout
    nodes = cluster.api("GET", "/nodes", host=COPY)
    assert [n["Status"]["State"] for n in nodes if "ManagerStatus" in n] == ["ready"]
    # It is a whole cluster: it scales.
    cluster.stack("service", "scale", "store_web=3", host=COPY)
    wait_for("a third task", lambda: len(cluster.containers("store_web")) == 3)
