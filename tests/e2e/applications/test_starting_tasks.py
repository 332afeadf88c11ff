"""Who reaches a container that is not healthy yet, and what its own service's name means to it."""

import re
from ipaddress import IPv4Address

import pytest

from tools.lab.cluster import Cluster, Container, idle, wait_for
from tools.lab.host import LabError
from tools.workloads.checkouts import Checkout, on
from tools.workloads.deploying_machines import laptop


def site(listens_on: str, **deploy: object) -> dict[str, object]:
    """A server that tells its host name, and is healthy once it serves the file /srv/ready."""
    return {
        **idle(**deploy),
        "command": f"sh -c 'hostname > /srv/index.html; exec python3 -m http.server -d /srv -b {listens_on} 80'",
        "stop_signal": "SIGKILL",
        "healthcheck": {"test": "wget -qO- web/ready", "interval": "2s", "start_period": "10m"},
    }


def page(cluster: Cluster, asking: Container, name: str) -> str:
    return cluster.enter(asking, "wget", "-qO-", name).stdout.strip()


def test_a_starting_task_is_reached_in_its_network_but_not_in_place_of_a_healthy_one(
    cluster: Cluster,
) -> None:
    update = {"order": "start-first"}
    web = {**site("0.0.0.0", placement=on(2), update_config=update), "ports": ["8080:80"]}
    with laptop(cluster) as machine:
        shop = Checkout(machine, "shop")
        shop.describe({"web": web, "client": idle(placement=on(3))})
        shop.deploy("--detach")
        client = shop.container("client")
        [first] = wait_for("the container", lambda: cluster.containers("shop_web"))
        wait_for("its page", lambda: page(cluster, client, "web"))
        for name in ("web", "tasks.web", "shop-web-1", first.id[:12], f"shop_web.1.{first.task}"):
            assert page(cluster, client, name) == first.id[:12]
        with pytest.raises(LabError):
            cluster.http(2, 8080)
        health = "stack ps --format '{{.Service}} {{.Health}}' web"
        assert shop.type(health) == "web starting\n"
        cluster.enter(first, "touch", "/srv/ready")
        wait_for("the published port", lambda: cluster.http(2, 8080))
        assert shop.type(health) == "web healthy\n"
        own_address = IPv4Address(cluster.enter(first, "hostname", "-i").stdout.split()[0])
        assert page(cluster, client, str(own_address)) == first.id[:12]

        web = {**web, "command": site("web")["command"]}
        shop.describe({"web": web, "client": idle(placement=on(3))})
        shop.deploy("--detach")
        [second] = wait_for("its successor", lambda: set(cluster.containers("shop_web")) - {first})
        wait_for("that to be reached", lambda: page(cluster, client, second.id[:12]))
        assert page(cluster, second, "web") == second.id[:12]
        for name in ("web", "web", "shop-web-1", "shop-web-1"):
            assert page(cluster, client, name) == first.id[:12]
        assert [task.id for task in cluster.running_tasks("shop_web")] == [first.task]
        cluster.enter(second, "touch", "/srv/ready")
        cluster.wait_running("shop_web", 1, without=[first.id])
        assert page(cluster, client, "shop-web-1") == second.id[:12]
        assert "listens on port 80 only" not in shop.deploy()
        assert cluster.http(3, 8080).strip() == second.id[:12]

        found = cluster.stack("cluster", "doctor", code=None).stdout
        for container in (client, second):
            is_mapped = "::ffff:" in cluster.enter(container, "cat", "/etc/hosts").stdout
            assert is_mapped == bool(re.search(f"h{container.host}.*::ffff:", found)), found


def test_nobody_reaches_a_task_while_it_reads_a_dump(cluster: Cluster) -> None:
    restore = (
        "sh -c 'touch /tmp/reading; until [ -e /tmp/go ]; do sleep 0.5; done; cat > /data/rows'"
    )
    policy = {"backups": 1, "dump": "echo rows", "restore": restore}
    web = {**site("0.0.0.0"), "volumes": ["data:/data"]}
    web["healthcheck"] = {"test": "wget -qO- web", "interval": "2s"}
    with laptop(cluster) as machine:
        shop = Checkout(machine, "shop")
        shop.describe({"web": web, "client": idle()}, volumes={"data": {"x-stack": policy}})
        shop.deploy()
        client = shop.container("client")
        first = shop.container("web")
        cluster.stack("backup", "run", "shop_data")
        [listed] = cluster.api("GET", "/stackyard/volumes")["Copies"]
        backup = listed["Kept"][0]["ID"]
        shop.type(f"stack backup restore shop_data --id {backup} --no-backup --yes >log 2>&1 &")
        [second] = wait_for("the next task", lambda: set(cluster.containers("shop_web")) - {first})
        wait_for("the restore", lambda: cluster.enter(second, "ls", "/tmp/reading"))
        wait_for("its server", lambda: page(cluster, second, "127.0.0.1"))
        address = cluster.enter(second, "hostname", "-i").stdout.split()[0]
        for name in ("web", "tasks.web", "shop-web-1", address):
            with pytest.raises(LabError):
                page(cluster, client, name)
        cluster.enter(second, "touch", "/tmp/go")
        wait_for("its page", lambda: page(cluster, client, "web"))
