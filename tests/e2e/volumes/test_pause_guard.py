"""Whatever happens during a pause, it ends and tears no snapshot."""

from pathlib import Path

import pytest

from tools.lab.cluster import Cluster, lean, wait_for
from tools.lab.host import CGROUPS, run, running
from tools.workloads.held_pause import BALLAST, KILL_GUARD, held_pause

WORKER = 2
VOLUME = "cold_data"


class App:
    """A service on a worker that keeps writing to its volume."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        script = "trap exit TERM; while :; do echo >>/d/log; sleep 1 & wait; done"
        app = lean(placement={"constraints": [f"node.hostname == h{WORKER}"]})
        app |= {"command": ["sh", "-c", script], "volumes": ["data:/d"]}
        file = cluster.compose_file({"services": {"app": app}, "volumes": {"data": {}}})
        cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "cold")
        [self.container] = cluster.wait_running("cold_app", 1)
        self.id = self.container.id
        self.image = app["image"]
        group = f"{cluster.lab.host(WORKER).label}/containers/{self.id}"
        files = (CGROUPS / "freezer" / group / "freezer.state", CGROUPS / group / "cgroup.freeze")
        self.freezer = next(filter(Path.exists, files))
        self.run(f"{BALLAST} >/d/ballast")

    def run(self, script: str) -> None:
        self._cluster.enter(self.container, "sh", "-c", script)

    def docker(self, *arguments: str) -> str:
        """Ask the engine itself."""
        return self._cluster.lab.enter(WORKER, "docker", *arguments).stdout

    def is_thawed(self) -> bool:
        return self.freezer.read_text().strip() in ("THAWED", "0")


@pytest.mark.variant(
    of="test_volumes_of_services_are_saved_in_one_pause_and_leave_a_drained_node_together"
)
def test_a_disturbed_pause_ends_and_its_snapshot_fails(cluster: Cluster) -> None:
    app = App(cluster)
    lab = cluster.lab

    def kill_guard() -> None:
        run("sh", "-ec", f"stackd={running(lab.host(WORKER), 'stackd')}; {KILL_GUARD}")

    with held_pause(cluster, VOLUME) as pause:
        app.docker("run", "--rm", "--net=none", f"-v={VOLUME}:/d", app.image, "sh", "-c", ":")
        assert "not paused" in pause.finish()
    with held_pause(cluster, VOLUME) as pause:
        kill_guard()
        wait_for("the thaw", app.is_thawed)
        assert "its guard was killed" in pause.finish()
    with cluster.long_heartbeats(), lab.live_restore(WORKER):
        with held_pause(cluster, VOLUME) as pause:
            lab.freeze(WORKER)
            kill_guard()
            lab.kill_stackd(WORKER)
            lab.kill_engine(WORKER)
            assert pause.finish()
        assert not app.is_thawed()
        lab.start_stackd(WORKER)
        assert app.is_thawed(), "that needs no engine"
        lab.start_engine(WORKER)
    with held_pause(cluster, VOLUME) as pause:
        app.docker("stop", "-t", "50", app.id)
        assert cluster.inspect(app.container)["State"]["ExitCode"] != 137, "it was not killed"
        assert "was stopped" in pause.finish()
