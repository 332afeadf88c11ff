"""Replicas see the same files without any option, and PostgreSQL gets no second replica on them."""

import pytest

from tools.lab.cluster import Cluster, lean
from tools.workloads.checkouts import AT_ONCE, Checkout
from tools.workloads.deploying_machines import manager
from tools.workloads.real_databases import PGDATA, add_rows, postgres, rows


@pytest.mark.variant(of="test_a_database_is_not_scaled_on_its_files")
def test_a_database_keeps_one_server_and_uploads_reach_all_replicas(cluster: Cluster) -> None:
    cluster.load_images("guestbook")
    db = postgres(f"data:{PGDATA}")
    web = {**lean(replicas=2), "volumes": ["uploads:/uploads"]}
    nginx = {**lean(replicas=2), "volumes": ["uploads:/uploads:ro"]}
    volumes = {"data": {}, "uploads": {}}
    with manager(cluster) as machine:
        project = Checkout(machine, "scaled")
        project.describe({"db": db, "web": web, "nginx": nginx}, volumes=volumes)
        assert "warning" not in project.deploy()
        add_rows(project, 100)
        server = project.container("db")

        said = project.type("stack service scale scaled_db=2", code=1)
        said += cluster.docker("service", "scale", "-d", "scaled_db=4", code=1).stderr
        assert said.count("two database servers") == 2
        assert "shared" not in said
        first = postgres(f"data:{PGDATA}", update_config={"order": "start-first"})
        project.describe({"db": first}, volumes={"data": {"x-stack": {"shared": True}}})
        assert "start-first" in project.type(f"stack up -d {AT_ONCE}", code=1)
        assert project.container("db").id == server.id
        assert rows(project) == 100

        cluster.enter(cluster.wait_running("scaled_web", 2)[0], "touch", "/uploads/picture")
        cluster.docker("service", "scale", "-d", "scaled_web=3")
        replicas = (
            *cluster.wait_running("scaled_web", 3),
            *cluster.wait_running("scaled_nginx", 2),
        )
        assert [cluster.enter(one, "ls", "/uploads").stdout for one in replicas] == [
            "picture\n"
        ] * 5
        limit = ("service", "update", "-d", "--replicas-max-per-node", "1", "scaled_web")
        assert "must run on one node" in cluster.docker(*limit, code=1).stderr
        project.type("stack down -v -y")
