"""Deployments keep one writer on a volume, say where data is missing, and update shared ones."""

import tempfile
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, Cluster, lean, wait_for
from tools.workloads.probe_service import PORT, load, probe, server

# As a database does, it takes a while to stop. Each start is a line, and says if it was not alone.
WRITER = """
trap 'sleep 2; rmdir /data/lock; exit 0' TERM
if mkdir /data/lock; then echo $$0; else echo "$$0 beside another"; fi >> /data/starts
sleep 3600 & wait
"""


def deploy(cluster: Cluster, file: dict[str, Any], *options: str, code: int = 0) -> str:
    here = ("-c", cluster.compose_file(file), "--resolve-image", "never")
    return cluster.stack("deploy", *here, "--stable", "0", *options, "shop", code=code).stderr


def database(name: str, volume: str = "rows", **settings: Any) -> dict[str, Any]:
    service = {
        **lean(update_config={"order": "start-first", "monitor": "1s"}),
        "command": ["sh", "-c", WRITER, name],
        "volumes": [f"{volume}:/data"],
    }
    return {"services": {name: service}, "volumes": {volume: settings}}


def starts(cluster: Cluster, name: str) -> list[str]:
    [container] = cluster.wait_running(f"shop_{name}", 1)

    def lines() -> list[str]:
        found = cluster.enter(container, "cat", "/data/starts").stdout.splitlines()
        return found if found and found[-1].startswith(name) else []

    return wait_for(f"{name} to write", lines)


def test_a_renamed_database_starts_after_the_old_one_has_stopped(cluster: Cluster) -> None:
    assert "shop_db is updated stop-first" in deploy(cluster, database("db"))
    assert starts(cluster, "db") == ["db"]
    for options in ((), ("--dry-run",)):
        said = deploy(cluster, database("pg"), *options, code=1)
        assert "add --prune to remove shop_db first" in said
    said = cluster.stack("diff", "-c", cluster.compose_file(database("pg")), "shop", code=10).stderr
    assert "--accept shop_rows" in said
    assert cluster.service_names() == {"shop_db"}

    assert "so shop_db is removed first" in deploy(cluster, database("pg"), "--prune")
    assert starts(cluster, "pg") == ["db", "pg"]
    cluster.stack("rollback", "--stable", "0", "shop")
    assert starts(cluster, "db") == ["db", "pg", "db"]
    assert cluster.service_names() == {"shop_db"}

    said = deploy(cluster, database("db", "data"), code=1)
    assert "--accept shop_rows" in said
    assert "set `name: shop_rows` at the volume" in said
    as_advised = {**database("db", "data"), "volumes": {"data": {"name": "shop_rows"}}}
    deploy(cluster, as_advised, "--dry-run")  # nothing changes


def test_dockers_client_starts_no_second_server_on_the_same_files(cluster: Cluster) -> None:
    def docker_deploy(name: str, *options: str, code: int = 0) -> str:
        service = {
            "image": lean()["image"],
            "command": ["sh", "-c", f"postgres() {{ {WRITER}}}; postgres", name],
            "volumes": ["rows:/data"],
        }
        project = {"version": "3.8", "services": {name: service}, "volumes": {"rows": {}}}
        here = ("-c", cluster.compose_file(project), "--resolve-image", "never")
        return cluster.docker("stack", "deploy", *here, *options, "shop", code=code).stderr

    docker_deploy("db")
    assert starts(cluster, "db") == ["db"]
    assert "--accept shop_rows" in docker_deploy("pg", code=1)
    assert cluster.service_names() == {"shop_db"}
    docker_deploy("pg", "--prune")
    assert starts(cluster, "pg") == ["db", "pg"]


@pytest.mark.variant(of="test_a_renamed_service_stops_before_its_successor_starts")
def test_a_database_on_a_bind_mount_is_renamed_and_comes_back_if_that_fails(
    cluster: Cluster,
) -> None:
    def on_path(name: str, **changed: Any) -> dict[str, Any]:
        service = database(name)["services"][name]
        return {"services": {name: {**service, "volumes": [f"{path}:/data"], **changed}}}

    path = tempfile.mkdtemp(dir=cluster.docker_config)
    assert f"its data (path {path})" in deploy(cluster, on_path("db"))
    assert starts(cluster, "db") == ["db"]
    deploy(cluster, on_path("pg"), code=1)
    deploy(cluster, on_path("pg"), "--prune", "--atomic")
    assert starts(cluster, "pg") == ["db", "pg"]
    deploy(cluster, on_path("bad", entrypoint="/missing"), "--prune", "--atomic", code=3)
    assert starts(cluster, "pg")[:2] == ["db", "pg"]
    assert cluster.service_names() == {"shop_pg"}
    assert "beside" not in Path(path, "starts").read_text()


@pytest.mark.variant(of="test_data_outlasts_every_command_but_down_with_its_option")
def test_a_deployment_keeps_an_anonymous_volume_without_a_warning(cluster: Cluster) -> None:
    def edition(name: str) -> dict[str, Any]:
        service = lean(update_config={"monitor": "100ms"})
        return {"services": {"db": {**service, "volumes": ["/data"], "environment": {"V": name}}}}

    deploy(cluster, edition("1"))
    [before] = cluster.wait_running("shop_db", 1)
    cluster.enter(before, "touch", "/data/file")
    deploy(cluster, edition("2"))
    [after] = cluster.wait_running("shop_db", 1, without={before.id})
    assert cluster.enter(after, "ls", "/data").stdout == "file\n"


@pytest.mark.variant(of="test_replicas_write_to_one_volume_through_an_update_and_a_move")
def test_replicas_share_a_volume_with_backups_and_are_updated_without_a_gap(
    cluster: Cluster,
) -> None:
    def site(edition: str, **keys: Any) -> dict[str, Any]:
        update = {"order": "start-first", "monitor": "1s", "parallelism": 0}
        web = server(f"8080:{PORT}", update_config=update)
        web["environment"]["EDITION"] = edition
        web["volumes"] = ["uploads:/uploads"]
        return {"services": {"web": web}, "volumes": {"uploads": {"x-stack": keys}}}

    assert "warning" not in deploy(cluster, site("1", backups=1), "--strict")
    old = cluster.wait_running("shop_web", 2)
    cluster.enter(old[0], "touch", "/uploads/picture")
    home = old[0].host
    address, client = cluster.address(home), next(one for one in HOSTS if one != home)
    ask = probe("ask", "tcp", address, 8080, 2)
    wait_for("the port to answer", lambda: "error" not in cluster.lab.enter(client, *ask).stdout)
    with load(cluster.lab.argv_in(client, *probe("load", 8080, address))) as tally:
        assert "warning" not in deploy(cluster, site("2", backups=1))
        new = cluster.wait_running("shop_web", 2, without=[one.id for one in old])
    assert tally.good > 100
    # About one connection in several thousand may be refused on a busy machine; docs/reference/requirements.md.
    assert tally.bad <= 1 + tally.good // 1000, tally.errors
    assert {one.host for one in (*old, *new)} == {home}
    for container in new:
        assert cluster.enter(container, "ls", "/uploads").stdout == "picture\n"
    said = cluster.stack("backup", "run", "shop_uploads")
    assert "backed up shop_uploads on h" in said.stdout + said.stderr
    cluster.stack("rm", "shop")
    cluster.stack("backup", "rm", "--yes", "shop_uploads")
