"""A real PostgreSQL 15 goes on serving after its tag has moved to 17, which cannot open its files."""

from pathlib import Path

import pytest

from tests.e2e.images.private_registry import image, image_of, registry
from tests.support.newer_postgres import NEW_POSTGRES, OLD_POSTGRES, add_newer_postgres
from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.engine import image_archive
from tools.workloads.checkouts import on
from tools.workloads.real_databases import ACCOUNT, PGDATA
from tools.workloads.registry import Registry

__all__ = ["registry"]


@pytest.mark.variant(of="test_only_a_pull_upgrades_a_database")
def test_only_a_pull_gives_a_database_the_image_to_which_its_tag_has_moved(
    cluster: Cluster, registry: Registry, tmp_path: Path
) -> None:
    tag = image(registry).replace("web:1", "postgres")
    db = {"image": tag, "environment": ACCOUNT, "volumes": [f"data:{PGDATA}"]}
    db["deploy"] = {"placement": on(MANAGER)}  # that engine has the layers
    file = cluster.compose_file({"services": {"db": db}, "volumes": {"data": {}}})

    def publish(source: str) -> None:
        cluster.docker("tag", source, tag)
        cluster.docker("push", "--quiet", tag)

    def stack(*words: str) -> None:
        env = {"DOCKER_CONFIG": cluster.docker_config}
        cluster.stack("-f", file, "-p", "moving", *words, env=env)

    def query(statement: str) -> str:
        # Only the real server listens on TCP, and not the one that sets the database up.
        psql = ("psql", "-h", "127.0.0.1", "-U", "app", "-qAtc", statement)
        password = f"PGPASSWORD={ACCOUNT['POSTGRES_PASSWORD']}"
        command = ("exec", "moving_db", "env", password, *psql)
        return wait_for("PostgreSQL to serve", lambda: cluster.stack(*command, code=None).stdout)

    cluster.lab.load_images(MANAGER, image_archive("databases"))
    add_newer_postgres(cluster.lab, MANAGER, tmp_path)
    publish(OLD_POSTGRES)
    up = ("up", "-d", "--stable", "0", "--with-registry-auth")  # the registry is private
    stack(*up)
    query("create table items as select generate_series(1, 100) as id; select 1")
    first = image_of(cluster, "moving_db")
    containers = cluster.container_ids("moving_db")

    publish(NEW_POSTGRES)
    stack(*up)
    assert cluster.container_ids("moving_db") == containers
    stack("down")
    stack(*up)
    assert image_of(cluster, "moving_db") == first
    done = cluster.docker("stack", "deploy", "-c", file, "--with-registry-auth", "moving")
    assert "database moving_db keeps its image" in done.stderr
    assert image_of(cluster, "moving_db") == first
    assert query("select count(*) from items").strip() == "100"
    assert query("show server_version").startswith("15.")

    update = ("service", "update", "--detach", "--with-registry-auth", "--image", tag, "moving_db")
    cluster.docker(*update)
    assert image_of(cluster, "moving_db") != first
    stack("down", "--volumes", "--yes")
