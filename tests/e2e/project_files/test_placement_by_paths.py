"""Tasks stay with the newest data of a project's path, also when they are rolled back."""

import pytest

from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.workloads.checkouts import Checkout, bind
from tools.workloads.deploying_machines import manager


@pytest.mark.variant(
    of="test_a_directory_is_a_volume_like_any_other_and_is_marked_when_its_data_leaves"
)
def test_a_rollback_does_not_start_on_a_directory_that_the_data_has_left(cluster: Cluster) -> None:
    def roll_back() -> None:
        project.type("stack rollback --detach behind 1", code=1)
        project.type("stack rollback --detach behind 1 --accept ./data")
        wait_for("the reason", lambda: "has old data" in str(cluster.api("GET", "/tasks")))

    as_volume = {"db": {**lean(), "volumes": ["./data:/data"]}}
    as_directory = {"db": {**lean(), "volumes": [bind("./data", "/data", host_path=True)]}}
    with manager(cluster) as machine:
        project = Checkout(machine, "behind")
        project.write({"data/rows": "old"})
        project.describe(as_directory)
        project.deploy()
        project.describe(as_volume)
        project.deploy("--convert-mounts")
        project.type(f"stack volume move behind_dir-data h{WORKERS[0]}")
        project.inside("db", "echo new >/data/rows")

        roll_back()
        project.deploy()
        assert project.inside("db", "cat /data/rows") == "new"

        project.describe(as_directory)
        project.deploy("--accept ./data")
        assert (project.container("db").host, project.inside("db", "cat /data/rows")) == (
            MANAGER,
            "old",
        )
