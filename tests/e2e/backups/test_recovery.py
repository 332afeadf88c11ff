"""Services come back from backups when their node is lost; see `scripts/soak recovery`."""

import json
import re
import signal
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from stack.engine_api.well_known import NAMESPACE_LABEL
from tools.lab.client_host import ClientHost
from tools.lab.cluster import MANAGER, WORKERS, Cluster, idle, lean, wait_for
from tools.lab.host import kill, members
from tools.soak.recovery import RecoverySoak, newest_backups, workloads
from tools.soak.volume_clients import Client
from tools.support.stored_backups import stored_backups, stored_file

pytestmark = pytest.mark.timeout(900)  # hosts are lost, and waited for

LOST, SPARE = WORKERS


@pytest.fixture
def cluster(cluster: Cluster) -> Iterator[Cluster]:
    """Leaves no backups and no volumes that are still to be set aside."""
    yield cluster
    cluster.lab.thaw(LOST)
    cluster.restore()
    wait_for("volumes to be set aside", lambda: "to be set aside" not in states(cluster).values())
    for name in newest_backups(cluster):
        cluster.stack("backup", "rm", name)


def states(cluster: Cluster) -> dict[str, str]:
    """Whether each volume on the host that was lost is set aside, or is to be."""
    listed = cluster.api("GET", "/stackyard/volumes")["Volumes"]
    return {one["Name"]: one.get("Aside", "") for one in listed if one["Node"] == f"h{LOST}"}


def failover_cost(cluster: Cluster) -> dict[str, str]:
    """The doctor's only finding about the writes that a failover has left behind."""
    diagnosis = cluster.stack("cluster", "doctor", "--json", code=None).stdout
    [cost] = (one for one in json.loads(diagnosis) if "after a failover" in one["Text"])
    return cost


def test_a_database_and_files_have_all_writes_from_before_their_backups(cluster: Cluster) -> None:
    cluster.load_images("guestbook")
    with ClientHost(cluster.lab).plugged_in() as machine:
        clients = [Client(cluster, machine, one) for one in workloads(300, 2 * 10**6)]
        RecoverySoak(cluster, clients, seed=1).run(rounds=1, every_s=10)


@pytest.mark.variant(of="test_one_block_brings_back_all_storage_of_a_stack")
def test_a_node_out_of_reach_stops_only_what_asks_for_it_and_its_volumes_are_set_aside(
    cluster: Cluster, tmp_path: Path
) -> None:
    def service(script: str, *volumes: str) -> dict[str, Any]:
        command = ["sh", "-c", f"trap exit TERM; {script}; sleep 100000 & wait"]
        return {**lean(), "command": command, "volumes": [f"{one}:/{one}" for one in volumes]}

    def run(name: str, script: str, host: int) -> str:
        [found] = (one for one in cluster.containers(f"far_{name}") if one.host == host)
        return cluster.enter(found, "sh", "-c", script).stdout

    def reason(name: str) -> str:
        return "".join(one.error for one in cluster.tasks(f"far_{name}") if one.state == "pending")

    def is_back(name: str, host: int = SPARE) -> bool:
        tasks = {one.id for one in cluster.running_tasks(f"far_{name}")}
        return any(c.host == host and c.task in tasks for c in cluster.containers(f"far_{name}"))

    def reported() -> set[str]:
        listed = cluster.api("GET", "/stackyard/volumes")["Copies"]
        return {one["Name"] for one in listed if one["Kept"]}

    def guards() -> list[int]:
        pids = members(lab.host(LOST))
        return [pid for pid in pids if b"fence_guard" in _command_line(pid)]

    lab, backed_up = cluster.lab, {"backups": 1, "every": "10s"}
    # the first restore fails after it has written something
    restore = "cat >> /rows/all; test -e /tries/one || ! touch /tries/one"
    file = {
        "services": {
            "auto": service("echo start >> /fenced/log", "fenced"),
            "pair": service("echo start | tee -a /left/log >> /eu_right/log", "left", "eu_right"),
            "dumped": service("true", "rows", "tries"),
        },
        "volumes": {
            "fenced": {"x-stack": {**backed_up, "failover_after": "15s"}},
            "left": {"x-stack": backed_up},
            "eu_right": {"x-stack": backed_up},
            "rows": {
                "x-stack": {**backed_up, "dump": "echo dumped", "restore": ["sh", "-c", restore]}
            },
            "tries": {"x-stack": {"scratch": True}},
        },
    }
    for host in (MANAGER, SPARE):
        cluster.stack("node", "update", "--availability", "pause", f"h{host}")
    options = ("--stable", "0", "--resolve-image", "never")
    cluster.stack("deploy", "-c", cluster.compose_file(file), *options, "far")
    cluster.stack("node", "update", "--availability", "active", f"h{SPARE}")
    names = {"far_fenced", "far_left", "far_eu_right", "far_rows"}
    wait_for("the backups to be reported", lambda: reported() >= names)
    assert "is not lost" in cluster.stack("backup", "restore", "far_left", code=1).stderr
    [fenced], [guard] = cluster.wait_running("far_auto", 1), guards()
    kill(guard, signal.SIGKILL)
    wait_for("another guard", lambda: guards() not in ([], [guard]))

    lab.freeze(LOST)
    lab.link(LOST, "down")
    run("auto", "echo unsaved >> /fenced/log", LOST)
    cluster.wait_for_node(LOST, "down")
    run("pair", "echo later >> /left/log", LOST)
    wait_for("the offer", lambda: "far_left far_rows` restores it" in reason("pair"))
    assert f"old, on h{SPARE}" in cluster.stack("status", "far", code=None).stdout

    assert "far_eu_right" in cluster.stack("backup", "restore", "far_left", code=2).stderr
    said = cluster.stack("backup", "restore", "far_left", "--yes").stdout
    assert "unreachable" in said
    cluster.stack("backup", "restore", "far_rows", code=1)
    [backup] = stored_backups(lab.host(SPARE).directory / "data/stackyard-copies/far_left")
    kept = stored_file(backup, "log")
    for name in ("pair", "dumped", "auto"):
        wait_for(f"{name} to run again", partial(is_back, name))
    assert run("pair", "cat /left/log /eu_right/log", SPARE) == "start\n" * 4
    assert kept.read_text() == "start\n", "the backup is not the volume"
    assert run("dumped", "cat /rows/all", SPARE) == "dumped\n"
    assert any("exited with 1" in t.error for t in cluster.tasks("far_dumped"))
    [second] = cluster.containers("far_auto")
    ended, started = cluster.inspect(fenced)["State"], cluster.inspect(second)["State"]
    assert ended["ExitCode"] == 137
    assert ended["FinishedAt"] < started["StartedAt"]
    assert {one.host for one in cluster.containers("far_pair")} == {LOST, SPARE}

    assert f"bring h{LOST} back" in failover_cost(cluster)["Remedy"]

    lab.link(LOST, "up")
    lab.thaw(LOST)
    wait_for("all to be set aside", lambda: list(states(cluster).values()).count("set aside") == 4)
    wait_for("their names to be free", lambda: not names & states(cluster).keys())
    listed = cluster.rows("volume", "ls", "--node", f"h{LOST}")
    assert [one["State"] for one in listed].count("set aside") == 4
    assert [one.host for one in cluster.containers("far_pair")] == [SPARE]
    [aside] = (name for name in states(cluster) if name.startswith("far_left-aside-"))
    cluster.stack("volume", "prune", "--yes")
    look = ("run", "--rm", "-v", f"{aside}:/old", "stackyard/test:1", "cat", "/old/log")
    assert cluster.docker(*look, host=LOST).stdout == "start\nlater\n"
    assert aside in cluster.stack("cluster", "doctor", code=None).stdout

    cost = failover_cost(cluster)
    assert "far_fenced" in cost["Text"]
    save, undo = re.findall(r"`stack (.+?)`", cost["Remedy"])
    cluster.stack(*save.replace("FILE", str(tmp_path / "writes.tar")).split())
    assert b"unsaved\n" in (tmp_path / "writes.tar").read_bytes()
    cluster.stack(*undo.split())
    wait_for("auto to run on its former node", partial(is_back, "auto", LOST))
    wait_for("its start", lambda: run("auto", "cat /fenced/log", LOST) == "start\nunsaved\nstart\n")

    # by its name, this volume could be one of the stack far_eu
    [aside] = (name for name in states(cluster) if name.startswith("far_eu_right-aside-"))
    assert lab.engine(LOST, "GET", f"/volumes/{aside}")["Labels"][NAMESPACE_LABEL] == "far"
    token = cluster.stack("token", "create", "eu", "--stack", "far_eu").stdout.strip()

    def refusal(volume: str) -> str:
        key = volume.removeprefix("far_eu_")
        file = {"services": {"web": {**idle(), "volumes": [f"{key}:/old"]}}, "volumes": {key: {}}}
        deploy = ("deploy", "-c", cluster.compose_file(file), *options, "far_eu")
        return cluster.stack(*deploy, code=None, env={"STACK_TOKEN": token}).stderr

    existing, future = refusal(aside), refusal("far_eu_right-aside-20990101-000000")
    cluster.stack("token", "rm", "eu")
    assert "set aside" in existing
    assert "set aside" in future, "a service could wait for it on the node"
    assert "far_eu_web" not in cluster.service_names()


def _command_line(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""
