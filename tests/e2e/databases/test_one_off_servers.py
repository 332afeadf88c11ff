"""`stack run` starts no second PostgreSQL on the files of a running one, and hides no volume."""

import pytest

from tools.lab.cluster import Cluster
from tools.workloads.checkouts import Checkout
from tools.workloads.deploying_machines import manager
from tools.workloads.real_databases import PGDATA, add_rows, postgres, rows

SINGLE_USER = "echo 'insert into items default values' | stack run -T db postgres --single app"


@pytest.mark.variant(of="test_after_a_trial_from_a_laptop_the_server_is_asked_which_data_counts")
def test_a_run_is_refused_as_a_deployment_is(cluster: Cluster) -> None:
    cluster.load_images("guestbook")
    db = postgres(f"data:{PGDATA}")
    with manager(cluster) as machine:
        project = Checkout(machine, "once")
        project.describe({"db": db}, volumes={"data": {"external": True, "name": "mistyped"}})
        assert "--accept mistyped" in project.type("stack run db true", code=1)
        project.deploy(code=1)

        project.describe({"db": db}, volumes={"data": {}})
        project.deploy()
        add_rows(project, 100)
        assert "stack stop once_db" in project.type(SINGLE_USER, code=1)
        assert "PostgreSQL" in project.type("stack run db postgres --version")

        project.describe({"pg": db}, volumes={"data": {}})
        assert "--accept once_data" in project.type("stack run -d pg", code=1)

        project.describe({"db": db}, volumes={"data": {}})
        project.type(f"stack stop db; {SINGLE_USER}; stack start db")
        assert rows(project) == 101
        project.type("stack down -v -y")
