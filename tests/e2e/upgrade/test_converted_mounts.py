"""The bind mounts that release 0.4.0 has stored for relative paths become volumes with their data."""

import pytest

from stack.engine_api.host_paths import held_paths_labels
from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean
from tools.workloads.checkouts import Checkout, on, printed_commands
from tools.workloads.deploying_machines import laptop, manager


@pytest.mark.variant(of="test_a_laptop_converts_bind_mounts_in_place")
def test_stored_bind_mounts_stay_until_they_are_converted(cluster: Cluster) -> None:
    def mount_types() -> set[str]:
        mounts = cluster.service("held_app")["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"]
        return {one["Type"] for one in mounts}

    with manager(cluster) as server, laptop(cluster) as own_machine:
        checkout = Checkout(server, "held")
        checkout.type("mkdir data")
        source = str(checkout.directory / "data")
        labels = held_paths_labels({source: cluster.node(MANAGER)["ID"]})
        stored = {**lean(labels=labels, placement=on(MANAGER)), "volumes": [f"{source}:/data"]}
        cluster.deploy("held", {"app": stored})
        checkout.inside("app", "echo old >/data/log")

        project = Checkout(own_machine, "held")
        project.describe({"app": {**lean(), "volumes": ["./data:/data"]}})
        project.deploy()
        assert mount_types() == {"bind"}
        project.inside("app", "echo new >>/data/log")

        [command] = printed_commands("\n".join(project.findings()), "--convert-mounts")
        project.type(command)
        assert mount_types() == {"volume"}
        assert not printed_commands("\n".join(project.findings()), "--convert-mounts")
        project.type(f"stack volume move held_dir-data h{WORKERS[1]}")
        assert project.container("app").host == WORKERS[1]
        assert project.inside("app", "cat /data/log").split() == ["old", "new"]
