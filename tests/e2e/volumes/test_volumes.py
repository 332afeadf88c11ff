"""Data stays with its service when that moves; `scripts/soak volumes` does the same for longer."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tools.lab.cluster import HOSTS, WORKERS, Cluster, lean, wait_for
from tools.soak.volume_moves import VOLUME, MoveSoak, query


def test_a_database_keeps_its_rows_while_its_volume_moves(cluster: Cluster, tmp_path: Path) -> None:
    cluster.load_images("guestbook")
    assert MoveSoak(cluster, seed=4).run(moves=1, kills=1) > 0
    rows = query(cluster, "select count(*) from rows")
    file = tmp_path / "data.tar"
    cluster.stack("volume", "save", VOLUME, "-o", str(file))
    listed = subprocess.run(["tar", "-tf", file], capture_output=True, text=True, check=True)
    assert "./data/PG_VERSION" in listed.stdout, "tar reads it, too"
    query(cluster, "drop table rows")
    cut = tmp_path / "cut.tar"
    cut.write_bytes(file.read_bytes()[:-600])
    refused = cluster.stack("volume", "load", VOLUME, "-i", str(cut), code=1)
    assert "incomplete" in refused.stderr
    cluster.stack("volume", "load", VOLUME, "-i", str(file))
    wait_for("the rows to be back", lambda: query(cluster, "select count(*) from rows") == rows)

    def states() -> list[str]:
        listed = (one for one in cluster.rows("volume", "ls") if one["Name"].startswith(VOLUME))
        return [one["State"] for one in listed if one["State"] != "set aside"]  # by the load

    def with_the_name() -> list[str]:
        return [one["State"] for one in cluster.rows("volume", "ls") if one["Name"] == VOLUME]

    wait_for("only the data to have the name", lambda: with_the_name() == ["data"])
    assert "old copy" in states()
    cluster.stack("volume", "prune", "--yes")
    # nodes report a removed volume a moment later
    wait_for("the old copies to be gone", lambda: states() == ["data"])


@pytest.mark.variant(of="test_a_database_keeps_its_rows_while_its_volume_moves")
def test_an_incomplete_transfer_is_never_used_and_a_new_service_does_not_interrupt_the_move(
    cluster: Cluster, tmp_path: Path
) -> None:
    volume = {**lean(), "volumes": ["data:/data"]}
    write = "trap '' TERM; echo whole > /data/file; while :; do sleep 1; done"  # until it is killed
    services = {"db": {**volume, "command": ["sh", "-c", write], "stop_grace_period": "15s"}}

    def deploy() -> None:
        file = cluster.compose_file({"services": services, "volumes": {"data": {}}})
        cluster.stack("deploy", "-c", file, "--resolve-image", "never", "--detach", "shop")

    def volumes() -> list[dict[str, str]]:
        return [one for one in cluster.rows("volume", "ls") if one["Name"] == VOLUME]

    deploy()
    [database] = cluster.wait_running("shop_db", 1)
    target = next(host for host in WORKERS if host != database.host)
    # A node may report a running task before its volume, and the move would then be refused.
    wait_for("the volume's report", lambda: any(one["State"] == "data" for one in volumes()))
    with ThreadPoolExecutor() as pool:
        moving = pool.submit(cluster.stack, "volume", "move", VOLUME, f"h{target}")
        wait_for("the database to stop", lambda: cluster.tasks("shop_db")[0].desired == "shutdown")
        look = ("run", "--rm", "-v", f"{VOLUME}:/data", "stackyard/test:1", "ls", "-A", "/data")
        assert cluster.docker(*look, host=target).stdout == ""
        services["log"] = {**volume, "deploy": {"mode": "global"}}
        deploy()
        why = f"waiting: volume {VOLUME} is being moved to h{target}"
        wait_for("it to wait", lambda: {one.error for one in cluster.tasks("shop_log")} == {why})
        moving.result()
    cluster.wait_running("shop_log", len(HOSTS))
    [database] = cluster.wait_running("shop_db", 1)
    assert database.host == target
    assert cluster.docker(*look, host=target).stdout == "file\n"
    before = cluster.container_ids("shop_log")
    cluster.stack("volume", "save", "--stop", VOLUME, "-o", str(tmp_path / "data.tar"))
    cluster.wait_running("shop_log", len(HOSTS))
    assert len(before & cluster.container_ids("shop_log")) == len(HOSTS) - 1, "one was stopped"


def test_volumes_of_services_are_saved_in_one_pause_and_leave_a_drained_node_together(
    cluster: Cluster, tmp_path: Path
) -> None:
    count = "i=0; while i=$((i+1)); do mkdir /u/new; echo $i > /u/new/n; rm -rf /u/old;"
    count += " mv /u/new /u/old; echo $i >> /d/log; usleep 20000; done"
    count = count.replace("$", "$$")
    check = {"test": ["CMD", "true"], "interval": "1s"}
    app = {**lean(), "volumes": ["assets:/u", "state:/d"], "healthcheck": check}
    services = {
        "app": {**app, "command": ["sh", "-c", f"trap exit TERM; rm -rf /u/new; {count}"]},
        "worker": {**lean(), "volumes": ["assets:/u", "sockets:/s"]},
        "front": {**lean(), "volumes": ["sockets:/s", "/srv:/files"]},
    }
    volumes = {"assets": {}, "state": {}, "sockets": {"x-stack": {"scratch": True}}}
    file = cluster.compose_file({"services": services, "volumes": volumes})
    cluster.stack("deploy", "-c", file, "--resolve-image", "never", "shop")
    [before], containers = cluster.wait_running("shop_app", 1), cluster.container_ids("shop_app")
    wait_for("the volumes to be reported", lambda: len(cluster.rows("volume", "ls")) >= 2)

    saved = cluster.stack("volume", "save", "shop_assets", "shop_state", "-o", str(tmp_path))
    assert "shop_assets, shop_state: paused" in saved.stderr

    def last_number(volume: str) -> int:
        command = ["tar", "-xOf", tmp_path / f"{volume}.tar"]
        return max(map(int, subprocess.check_output(command).split()))

    assert last_number("shop_assets") - last_number("shop_state") in (0, 1)
    assert cluster.container_ids("shop_app") == containers

    node = f"h{before.host}"
    try:
        held = cluster.stack("node", "drain", "--move-volumes", node, code=1).stderr
        advice = re.findall(r"`stack (volume use /srv h\d)`", held)[0].split()
        assert "shop_front.1" in cluster.stack(*advice, code=1).stderr
        cluster.stack("service", "scale", "shop_front=0")
        cluster.stack(*advice)
        drained = cluster.stack("node", "drain", "--move-volumes", "--wait", node)
        cluster.stack("service", "scale", "shop_front=1")
        assert drained.stdout.count("stopping the service") == 1
        hosts = {cluster.wait_running(f"shop_{name}", 1)[0].host for name in services}
        assert [f"h{host}" for host in hosts] == advice[-1:] != [node]
        cluster.stack("rm", "shop")
        assert cluster.stack("volume", "rm", "/srv").stdout.endswith("the files stay\n")
    finally:
        cluster.docker("node", "update", "--availability", "active", node)
