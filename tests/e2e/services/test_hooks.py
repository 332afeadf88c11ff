"""`pre_start`, `post_start` and `pre_stop` on real engines, also when the leader is killed."""

from typing import Any

from tools.lab.cluster import MANAGER, Cluster, Container, idle, lean, wait_for

IMAGE = "stackyard/test:1"


def written(what: str) -> list[str]:
    return ["sh", "-c", f"echo {what} >> /data/log"]


def app(edition: str) -> dict[str, Any]:
    """The specification's example: a migration, then a volume is given to the service's user."""
    migration = "echo migrate $$EDITION >> /data/log; until test -e /data/go; do sleep 0.2; done"
    service = {
        **lean(placement={"constraints": ["node.role==manager"]}, update_config={"monitor": "1s"}),
        "user": "1000:1000",
        "environment": {"EDITION": edition},
        "volumes": ["data:/data"],
        "pre_start": [
            {"command": ["sh", "-c", migration], "user": "root"},
            {"image": IMAGE, "command": "sh -c 'chown -R 1000:1000 /data'", "user": "root"},
        ],
        "post_start": [{"command": written("started")}],
        "pre_stop": [{"command": written("stopping")}],
    }
    return {"services": {"app": service}, "volumes": {"data": {}}}


def deploy(cluster: Cluster, content: dict[str, Any], *options: str, code: int = 0) -> str:
    """Deploy a compose file and return the errors."""
    here = ("--stable", "0", "--resolve-image", "never")
    file = cluster.compose_file(content)
    return cluster.stack("deploy", "-c", file, *here, *options, "shop", code=code).stderr


def log_of(cluster: Cluster, container: Container) -> list[str]:
    return cluster.enter(container, "cat", "/data/log").stdout.splitlines()


def test_steps_run_once_although_the_leader_is_killed_between_them(
    cluster: Cluster,
) -> None:
    deploy(cluster, app("1"), "--detach")
    waiting = "pre_start step 1 of 2 (sh) is running"
    wait_for("the first step", lambda: [t.error for t in cluster.tasks("shop_app")] == [waiting])
    (step,) = wait_for("its container", lambda: cluster.containers("shop_app"))
    assert waiting in cluster.stack("ps", "shop").stdout
    cluster.lab.kill_stackd(MANAGER)
    cluster.enter(step, "touch", "/data/go")
    cluster.lab.start_stackd(MANAGER)
    (container,) = cluster.wait_running("shop_app", 1, without={step.id})
    assert log_of(cluster, container) == ["migrate 1", "started"]
    cluster.docker("service", "scale", "--detach", "shop_app=2")
    cluster.wait_running("shop_app", 2)
    assert log_of(cluster, container) == ["migrate 1", "started", "started"]
    cluster.docker("service", "scale", "--detach", "shop_app=1")
    cluster.wait_running("shop_app", 1)
    before = cluster.container_ids("shop_app")
    deploy(cluster, app("2"))
    (container,) = cluster.wait_running("shop_app", 1, without=before)
    added = log_of(cluster, container)[3:]
    assert added == ["stopping", "migrate 2", "stopping", "started"]


def test_a_failed_step_keeps_the_old_version_running(cluster: Cluster) -> None:
    """The step before it has the files of the service, and reaches another one by its name."""
    ready = "grep -q hello /motd && until wget -q -O /dev/null http://api:8080; do sleep 0.2; done"

    def stack(edition: str, step: str, *, code: int = 0) -> str:
        web = {
            **idle(update_config={"monitor": "1s"}),
            "environment": {"EDITION": edition},
            "configs": ["motd"],
            "depends_on": ["api"],
            "pre_start": [{"command": ["sh", "-c", ready]}, {"command": ["sh", "-c", step]}],
        }
        content = {
            "services": {"api": {**idle(), "image": "stackyard/hello:1"}, "web": web},
            "configs": {"motd": {"content": "hello"}},
        }
        return deploy(cluster, content, code=code)

    stack("1", "true")
    old = cluster.container_ids("shop_web")
    said = stack("2", "echo no such table; exit 3", code=3)
    assert "pre_start step 2" in said
    assert "no such table" in said
    assert cluster.container_ids("shop_web") == old
    assert "no such table" in cluster.docker("service", "logs", "shop_web").stdout
    stack("2", "true")
    cluster.wait_running("shop_web", 1, without=old)
