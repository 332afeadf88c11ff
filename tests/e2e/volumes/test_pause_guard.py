"""The engine sees no pause, and whatever happens during one, it ends and tears no snapshot."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import docker
import pytest

from tools.lab.cluster import MANAGER, Cluster, lean, wait_for
from tools.lab.host import CGROUPS, run, running
from tools.workloads.held_pause import BALLAST, KILL_GUARD, held_pause

WORKER = 2
VOLUME = "cold_data"
PAUSES = 10  # only some of them meet a command at the wrong moment
GRACE_S = 15
CHECK = {"test": "test ! -e /broken", "interval": "1s", "retries": 1}


class App:
    """A service on a worker that keeps writing to its volume."""

    def __init__(self, cluster: Cluster, **more: object) -> None:
        self._cluster = cluster
        script = "trap exit TERM; while :; do echo >>/d/log; sleep 1 & wait; done"
        app = lean(placement={"constraints": [f"node.hostname == h{WORKER}"]})
        app |= {"command": ["sh", "-c", script], "volumes": ["data:/d"], **more}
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

    def was_unhealthy(self) -> bool:
        """Whether its node has ever reported that."""
        log = self._cluster.lab.host(WORKER).log("stackd").read_text().splitlines()
        return any("task unhealthy" in line and self.container.task in line for line in log)


@pytest.mark.variant(of="test_checks_that_a_freeze_has_failed_do_not_count")
def test_commands_wait_for_a_pause_and_only_a_real_failure_is_unhealthy(
    cluster: Cluster, tmp_path: Path
) -> None:
    app = App(cluster, healthcheck=CHECK)
    is_done = threading.Event()

    def events() -> str:
        return app.docker("events", "--since=1", "--until=0s", f"--filter=container={app.id}")

    def start_commands(host: int) -> None:
        url = f"unix://{cluster.lab.host(host).stackd_socket}"
        with contextlib.closing(docker.DockerClient(base_url=url)) as client:
            container = client.containers.get(app.id)
            while not is_done.wait(0.02):
                assert container.exec_run("echo ran") == (0, b"ran\n")

    wait_for("a first check", lambda: "health_status: healthy" in events())
    with ThreadPoolExecutor() as threads:
        with held_pause(cluster, VOLUME) as pause:
            command = threads.submit(cluster.stack, "exec", "cold_app", "rm", "/d/ballast")
            wait_for("the command", lambda: "exec_create: rm" in events())
            wait_for("a refused check", lambda: "health_status: unhealthy" in events())
            assert not command.done()
            assert not pause.finish()
        command.result()
        assert " pause " not in events()
        clients = [threads.submit(start_commands, host) for host in (MANAGER, WORKER)]
        try:
            for number in range(PAUSES):
                saved = cluster.stack("volume", "save", VOLUME, "-o", f"{tmp_path}/{number}.tar")
                assert "paused for" in saved.stderr
        finally:
            is_done.set()
        assert [client.exception() for client in clients] == [None, None]
    assert not app.was_unhealthy()

    # Docker 20.10 cannot end a pause that has met the start of a check.
    before = cluster.inspect(app.container)["State"]
    wait_for("a check", lambda: cluster.inspect(app.container)["State"] != before, pause_s=0.02)
    cluster.lab.engine(WORKER, "POST", f"/containers/{app.id}/pause")
    cluster.stack("volume", "save", VOLUME, "-o", f"{tmp_path}/paused.tar")
    assert not app.is_thawed(), "the user's pause goes on"
    app.run("touch /broken")
    app.docker("unpause", app.id)
    wait_for("the failure to be noticed", app.was_unhealthy)


def test_a_disturbed_pause_ends_and_its_snapshot_fails(cluster: Cluster) -> None:
    app = App(cluster)
    lab = cluster.lab

    def kill_guard() -> None:
        run("sh", "-ec", f"stackd={running(lab.host(WORKER), 'stackd')}; {KILL_GUARD}")

    with held_pause(cluster, VOLUME) as pause:
        app.docker("run", "--rm", "--net=none", f"-v={VOLUME}:/d", app.image, "sh", "-c", ":")
        assert "was not paused all the time" in pause.finish()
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


@pytest.mark.variant(of="test_a_disturbed_pause_ends_and_its_snapshot_fails")
def test_a_pause_does_not_use_up_the_grace_period(cluster: Cluster) -> None:
    script = "trap 'touch /stopping' TERM; until [ -e /done ]; do sleep 0.2; done"
    app = App(cluster, command=["sh", "-c", script], stop_grace_period=f"{GRACE_S}s")
    cluster.stack("service", "scale", "--detach", "cold_app=0")
    app.run("until [ -e /stopping ]; do sleep 0.1; done")
    with held_pause(cluster, VOLUME) as pause:
        app.run(f"touch /done; sleep {GRACE_S}")
        assert not pause.finish()
    cluster.wait_running("cold_app", 0)
