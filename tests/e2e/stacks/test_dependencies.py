"""`depends_on` and migrations decide the order of first deployments, updates and removals."""

from typing import Any

import pytest

from tests.support.host_firewalls import restart_engine
from tools.lab.cluster import Cluster, idle, lean, wait_for

READY_AFTER_2_S = "test -e /tmp/ready || { sleep 2; touch /tmp/ready; false; }"


def healthy(edition: str) -> dict[str, Any]:
    check = {"test": READY_AFTER_2_S, "interval": "1s", "retries": 20, "timeout": "5s"}
    return {
        **lean(update_config={"monitor": "1s"}),
        "environment": {"EDITION": edition},
        "healthcheck": check,
    }


def web(edition: str, **more: Any) -> dict[str, Any]:
    return {
        **lean(replicas=2, update_config={"monitor": "1s", "parallelism": 0}),
        "environment": {"EDITION": edition},
        **more,
    }


def moment(cluster: Cluster, service: str, member: str) -> str:
    """When the newest task of a service reached a state, or was made."""
    task = max(
        (
            t
            for t in cluster.api("GET", "/tasks")
            if t["ServiceID"] == cluster.service(service)["ID"]
        ),
        key=lambda t: str(t["CreatedAt"]),
    )
    return str(task["CreatedAt"] if member == "made" else task["Status"]["Timestamp"])


def test_a_service_starts_and_updates_after_its_dependency_is_healthy(
    cluster: Cluster,
) -> None:
    after = {"depends_on": {"db": {"condition": "service_healthy"}}}
    said = cluster.deploy("shop", {"web": web("1", **after), "db": healthy("1")})
    assert "shop_web: 0/2 running: waits for shop_db to be healthy" in said.stdout
    assert moment(cluster, "shop_web", "made") > moment(cluster, "shop_db", "running")
    cluster.deploy("shop", {"web": web("2", **after), "db": healthy("2")})
    assert moment(cluster, "shop_web", "made") > moment(cluster, "shop_db", "running")
    editions = {
        one for c in cluster.containers("shop_web") for one in cluster.inspect(c)["Config"]["Env"]
    }
    assert "EDITION=2" in editions
    assert "EDITION=1" not in editions


def test_a_failed_migration_keeps_the_old_version_running(cluster: Cluster) -> None:
    def migration(command: str) -> dict[str, Any]:
        return {"image": "stackyard/test:1", "command": command, "x-stack": {"pre_deploy": True}}

    cluster.deploy("shop", {"web": web("1"), "migrate": migration("sh -c 'echo one'")})
    old = cluster.container_ids("shop_web")
    broken = migration("sh -c 'echo no such table; exit 4'")
    said = cluster.deploy("shop", {"web": web("2"), "migrate": broken}, code=3)
    assert "shop_migrate: a task cannot run: task: non-zero exit (4)" in said.stderr
    assert "| no such table" in said.stderr
    assert cluster.container_ids("shop_web") == old
    # the same file again runs the migration again, and fails again
    cluster.deploy("shop", {"web": web("2"), "migrate": broken}, code=3)
    assert cluster.container_ids("shop_web") == old
    cluster.deploy("shop", {"web": web("2"), "migrate": migration("sh -c 'sleep 1'")})
    cluster.wait_running("shop_web", 2, without=old)
    # and an unchanged one is not run again
    with cluster.unchanged("shop_web", "shop_migrate"):
        cluster.deploy("shop", {"web": web("2"), "migrate": migration("sh -c 'sleep 1'")})


@pytest.mark.variant(
    of="test_a_restart_waits_for_the_services_that_follow_and_ps_lists_only_the_new_task"
)
def test_a_dependent_service_restarts_with_its_dependency_if_requested(cluster: Cluster) -> None:
    after = {"depends_on": {"db": {"condition": "service_healthy", "restart": True}}}
    cluster.deploy("shop", {"db": healthy("1"), "web": web("1", **after)})
    old = cluster.container_ids("shop_web")
    cluster.deploy("shop", {"db": healthy("2"), "web": web("1", **after)})
    wait_for("new tasks of web", lambda: not cluster.container_ids("shop_web") & old)
    cluster.wait_running("shop_web", 2, without=old)


@pytest.mark.variant(
    of="test_each_service_serves_until_its_dependents_have_ended_also_under_a_new_leader"
)
def test_services_with_dots_and_long_names_work_and_stop_after_their_dependents(
    cluster: Cluster,
) -> None:
    stack, key = "security-monitoring-of-the-whole-company", "wazuh-agent-for-all-the-servers"
    agent, manager = f"{stack}_{key}", f"{stack}_wazuh.manager"
    # The agent's last words need its connection, and then the name and the address again.
    last_words = (
        "import signal, socket, sys, time\n"
        "def stop(*_):\n"
        "    time.sleep(2)\n"
        "    for one in (kept, socket.create_connection(('wazuh.manager', 7000))):\n"
        "        one.sendall(b'bye')\n"
        "        one.close()\n"
        "    sys.exit()\n"
        "signal.signal(signal.SIGTERM, stop)\n"
        "kept = socket.create_connection(('wazuh.manager', 7000))\n"
        "print('connected', flush=True)\n"
        "signal.pause()\n"
    )
    listen = "trap exit TERM; nc -ll -p 7000 -e sh -c 'cat >>/data/heard' & wait"
    services = {
        "wazuh.manager": {
            **idle(placement={"constraints": ["node.hostname == h2"]}),
            "command": ["sh", "-c", listen],
            "hostname": "wazuh.manager",
            "volumes": ["what-the-agents-have-said-to-their-manager:/data"],
        },
        key: {
            **idle(placement={"constraints": ["node.hostname == h3"]}),
            "command": ["python3", "-c", last_words],
            "depends_on": ["wazuh.manager"],
            "configs": ["settings-of-all-the-agents-of-wazuh"],
        },
    }
    network = {"name": f"{stack}_network-of-the-manager-and-its-agents"}
    file = cluster.compose_file(
        {
            "services": services,
            "networks": {"default": network},
            "volumes": {"what-the-agents-have-said-to-their-manager": {}},
            "configs": {"settings-of-all-the-agents-of-wazuh": {"content": "all"}},
        }
    )
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", stack)
    wait_for("a connection", lambda: "connected" in cluster.stack("logs", key).stdout)
    names = f"wazuh.manager {manager} tasks.wazuh.manager tasks.{manager} {key} tasks.{key}"
    look_up = "import socket, sys; print(*map(socket.gethostbyname, sys.argv[1:]))"
    found = cluster.stack("exec", f"{agent}.1", "python3", "-c", look_up, *names.split())
    short, full, task, same_task, own, own_task = found.stdout.split()
    assert short == full == task == same_task, "the name of the only replica leads to its address"
    assert own == own_task, "the only replica finds itself under its service's name"
    assert own != task
    assert cluster.stack("exec", "wazuh.manager.1", "hostname").stdout == "wazuh.manager\n"
    assert f"{manager}.1" in cluster.stack("ps", stack).stdout

    cluster.stack("rm", "--yes", stack)
    assert not cluster.containers()
    cluster.stack("rollback", stack)
    assert cluster.service_names() == {agent, manager}
    assert cluster.stack("exec", "wazuh.manager", "cat", "/data/heard").stdout == "byebye"


@pytest.mark.variant(of="test_it_is_restarted_unless_its_node_has_seen_it_end_by_itself")
def test_a_job_without_restart_runs_once_and_a_stopped_server_comes_back(cluster: Cluster) -> None:
    plain = {"image": "stackyard/test:1", "network_mode": "host"}  # it exits with 0 on SIGTERM
    services = {"seed": {**plain, "command": "true"}, "server": plain}
    cluster.deploy("shop", services)
    [server] = cluster.containers("shop_server")
    cluster.lab.engine(server.host, "POST", f"/containers/{server.id}/stop")
    cluster.wait_running("shop_server", 1, without={server.id})
    [server] = cluster.containers("shop_server")
    restart_engine(cluster.lab, server.host)
    cluster.wait_running("shop_server", 1, without={server.id})
    assert [task.state for task in cluster.tasks("shop_seed")] == ["complete"]
    with cluster.unchanged("shop_seed", "shop_server"):
        cluster.deploy("shop", services)
    status = cluster.stack("status", "shop").stdout
    assert "completed" in status
    assert "started again" not in status
