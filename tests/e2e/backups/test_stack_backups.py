"""One block protects all storage of a stack: through a restore and a lost node."""

import pytest

from stack.engine_api.anonymous_volumes import anonymous_name
from tools.lab.cluster import Cluster, wait_for
from tools.workloads.checkouts import Checkout, printed_commands
from tools.workloads.deploying_machines import laptop

IMAGE = "stackyard/test:1"
SERVICES = ("db", "web", "queue")
BLOCK = {"backups": 1, "every": "5m", "failover_after": "20s"}
BASE = {
    "image": IMAGE,
    "command": ["sh", "-c", "touch /data/started; sleep 100000 & wait"],
    "stop_grace_period": "1s",
    "deploy": {"placement": {"constraints": ["node.role == worker"]}},
}


def describe(shop: Checkout) -> None:
    """Describe a named volume, a relative path, and a service with only an anonymous volume."""
    check = {"test": "test -d /sys/class/net/eth0", "interval": "1s"}  # it needs the network
    services = {
        "db": {**BASE, "volumes": ["rows:/data"]},
        "web": {
            **BASE,
            "volumes": ["./uploads:/data"],
            "depends_on": ["db"],
            "healthcheck": check,
        },
        "queue": {**BASE, "volumes": ["/data"]},
    }
    shop.describe(services, volumes={"rows": {}}, **{"x-stack": {"volumes": BLOCK}})


def write(shop: Checkout, text: str) -> None:
    for service in SERVICES:
        shop.inside(service, f"echo {text} > /data/text")


def texts(shop: Checkout) -> set[str]:
    return {shop.inside(service, "cat /data/text") for service in SERVICES}


def has_only_asides(cluster: Cluster, node: str) -> bool:
    listed = cluster.api("GET", "/stackyard/volumes")["Volumes"]
    own = [one for one in listed if one["Node"] == node and one["Name"].startswith("whole_")]
    return all("-aside-" in one["Name"] for one in own)


@pytest.mark.timeout(900)
def test_one_block_brings_back_all_storage_of_a_stack(cluster: Cluster) -> None:
    cluster.stack("node", "update", "--availability", "pause", "h3")
    with laptop(cluster) as machine:
        shop = Checkout(machine, "whole")
        describe(shop)
        shop.deploy()
        shop.wait_for_content(anonymous_name("whole_queue", 1, "/data"), "written")
        cluster.stack("node", "update", "--availability", "active", "h3")

        write(shop, "before")
        volumes = f"whole_rows whole_dir-uploads {anonymous_name('whole_queue', 1, '/data')}"
        shop.type(f"stack backup run {volumes}")
        assert "whole_db" in shop.type("stack backup verify whole_dir-uploads")
        write(shop, "newest")
        [undo] = printed_commands(shop.type("stack backup restore --stack whole"), "--undo")
        assert texts(shop) == {"before"}
        shop.type(f"{undo} --yes")
        assert texts(shop) == {"newest"}

        shop.type(f"stack backup run {volumes}")
        write(shop, "unsaved")
        cluster.lab.poweroff(2)

        def hosts() -> list[int]:
            return [one.host for name in SERVICES for one in cluster.containers(f"whole_{name}")]

        wait_for("the failover", lambda: hosts() == [3, 3, 3], limit_s=180, pause_s=1)
        assert texts(shop) == {"newest"}
        assert not [text for text in shop.findings() if "another moment" in text]
        cluster.lab.poweron(2)
        wait_for("the old data to be set aside", lambda: has_only_asides(cluster, "h2"), pause_s=1)
        shop.type("stack backup restore --undo whole_rows --yes")
        wait_for("the services to return", lambda: hosts() == [2, 2, 2], pause_s=1)
        assert texts(shop) == {"unsaved"}
