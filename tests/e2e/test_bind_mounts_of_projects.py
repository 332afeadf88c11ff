"""A project's directory on a node holds its replicas, and can be taken along into a volume."""

import json
from pathlib import Path

from tests.support.deploying_machines import laptop, manager
from tools.lab.cluster import MANAGER, Cluster, lean, wait_for


def describe(project: Path, replicas: int, **keys: bool) -> None:
    mount = {"type": "bind", "source": "./data", "target": "/data", "x-stack": keys}
    db = {**lean(), "volumes": [mount]}
    db["deploy"] = {**db.get("deploy", {}), "replicas": replicas}
    project.mkdir(exist_ok=True)
    (project / "compose.yaml").write_text(json.dumps({"services": {"db": db}}))


def test_a_bind_mount_becomes_a_volume_with_its_data(cluster: Cluster) -> None:
    with manager(cluster) as machine:
        project = machine.directory / "bound"
        describe(project, 3)
        assert "./data stays a bind mount on this node, h1" in machine.deploy(project)
        assert [one.host for one in machine.containers("bound")] == [MANAGER] * 3
        cluster.stack("exec", "bound_db.1", "sh", "-c", "printf 16 >/data/PG_VERSION")

        describe(project, 1, host_path=False)
        assert "run `stack service scale bound_db=0`" in machine.deploy(project, is_refused=True)
        cluster.stack("service", "scale", "bound_db=0")
        said = machine.deploy(project)
        assert said.count("service bound_db gets volume bound_dir-data at /data") == 1
        assert "empty volume" not in said
        moving = "cat /data/PG_VERSION; rm /data/PG_VERSION"
        assert cluster.stack("exec", "bound_db", "sh", "-c", moving).stdout == "16"

        cluster.stack("volume", "rm", str(project / "data"))
        assert (project / "data/PG_VERSION").read_text() == "16"
        machine.remove(project, "bound")


def test_a_bind_mount_that_no_node_has_taken_becomes_a_volume(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        project = machine.directory / "never"
        describe(project, 1, host_path=True)
        assert "does not exist on h1, h2, h3" in machine.deploy(project, "--detach")
        wait_for("a rejection", lambda: "rejected" in [t.state for t in cluster.tasks("never_db")])
        describe(project, 1)
        assert "./data is kept in the volume never_dir-data" in machine.deploy(project)
        assert len(machine.containers("never")) == 1
        machine.remove(project, "never")
