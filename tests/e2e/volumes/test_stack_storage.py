"""Deployments keep one writer on a volume, and say where data is missing."""

from typing import Any

from tools.lab.cluster import Cluster, lean, wait_for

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
        assert "--prune" in said
    said = cluster.stack("diff", "-c", cluster.compose_file(database("pg")), "shop", code=10).stderr
    assert "--accept shop_rows" in said
    assert cluster.service_names() == {"shop_db"}

    deploy(cluster, database("pg"), "--prune")
    assert starts(cluster, "pg") == ["db", "pg"]
    cluster.stack("rollback", "--stable", "0", "shop")
    assert starts(cluster, "db") == ["db", "pg", "db"]
    assert cluster.service_names() == {"shop_db"}

    said = deploy(cluster, database("db", "data"), code=1)
    assert "--accept shop_rows" in said
    assert "`name: shop_rows`" in said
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
