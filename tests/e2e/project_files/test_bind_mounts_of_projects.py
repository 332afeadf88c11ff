"""A path of a project is a bind mount only on request, and its services run where it exists."""

from pathlib import Path

import pytest

from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.workloads.checkouts import Checkout, Json, bind
from tools.workloads.deploying_machines import laptop, manager


def with_mounts(*volumes: str | Json, replicas: int = 1) -> Json:
    return {**lean(replicas=replicas), "volumes": [*volumes]}


def test_a_directory_with_data_is_taken_over_in_place_and_outlives_its_volume(
    cluster: Cluster,
) -> None:
    with manager(cluster) as machine:
        project = Checkout(machine, "bound")
        project.write({"data/orders.db": "16"})
        project.describe({"db": with_mounts("./data:/data", replicas=3)})
        project.deploy()
        assert [one.host for one in machine.containers("bound")] == [MANAGER] * 3
        project.type("stack exec bound_db.1 sh -c 'cat /data/orders.db >/data/rows'")
        assert (project.directory / "data/rows").read_text() == "16"

        project.type("stack rm bound")
        wait_for("the containers to go", lambda: not cluster.containers(all_states=True))
        project.type("stack volume rm bound_dir-data")
        assert (project.directory / "data/rows").read_text() == "16"


def test_a_bind_mount_that_no_node_has_taken_becomes_a_volume(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        project = Checkout(machine, "never")
        # While a further attempt is on its way to a node, that node might still take the path.
        once = lean(restart_policy={"condition": "none"})
        project.describe({"db": {**once, "volumes": [bind("./data", "/data", host_path=True)]}})
        assert "does not exist on h1, h2, h3" in project.deploy("--detach")
        wait_for("a rejection", lambda: "rejected" in [t.state for t in cluster.tasks("never_db")])
        project.describe({"db": with_mounts("./data:/data")})
        assert "never_dir-data" in project.deploy()
        assert len(machine.containers("never")) == 1


@pytest.mark.variant(of="test_tasks_use_the_nodes_that_have_their_absolute_paths")
def test_services_start_on_the_only_node_that_has_their_absolute_paths(
    cluster: Cluster, tmp_path: Path
) -> None:
    names, chosen = ("a", "b", "c"), WORKERS[0]
    paths = {name: f"/run/{tmp_path.name}/{name}" for name in names}  # each host has its own /run
    cluster.lab.enter(chosen, "mkdir", "-p", *paths.values())
    services = {name: with_mounts(f"{path}:/data") for name, path in paths.items()}
    services["a"]["volumes"].append("static:/static")
    services["a"]["depends_on"] = ["first"]
    services["first"] = with_mounts("static:/static")
    with laptop(cluster) as machine:
        project = Checkout(machine, "absolute")
        project.describe(services, volumes={"static": {}})
        project.deploy()
        assert [one.host for one in machine.containers("absolute")] == [chosen] * len(services)


@pytest.mark.variant(of="test_a_path_in_the_home_directory_has_one_name_for_all_users")
def test_a_path_in_the_home_directory_of_a_laptop_becomes_a_volume(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        machine.variables = {**machine.variables, "HOME": str(machine.directory)}
        project = Checkout(machine, "notes")
        project.describe({"app": with_mounts("~/.notes:/data")})
        project.type("mkdir ~/.notes; echo first >~/.notes/list")
        project.deploy()
        project.inside("app", "echo second >>/data/list")
        project.type("stack restart")
        assert project.inside("app", "cat /data/list").split() == ["first", "second"]
