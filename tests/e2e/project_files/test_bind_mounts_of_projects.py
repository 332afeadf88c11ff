"""A project's directory with data stays in its place, also when its volume is removed."""

from tools.lab.cluster import MANAGER, Cluster, lean, wait_for
from tools.workloads.checkouts import Checkout, Json
from tools.workloads.deploying_machines import manager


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
