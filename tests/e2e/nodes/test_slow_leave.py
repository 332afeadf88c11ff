"""A node leaves the cluster while its engine is too slow to remove the containers."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tools.lab.cluster import idle, wait_for
from tools.lab.engine import call


@pytest.mark.variant(of="test_a_worker_that_leaves_removes_its_containers")
def test_its_ports_close_and_its_networks_go_with_their_last_container(cluster):
    lab = cluster.lab
    web = {**idle(placement={"constraints": ["node.hostname==h3"]}), "ports": ["8090:80"]}
    cluster.deploy("shop", {"web": web})
    [container] = cluster.containers("shop_web")
    lab.freeze(3, "engine")
    with ThreadPoolExecutor(1) as pool:
        request = (lab.host(3).stackd_socket, "POST", "/swarm/leave?force=1")
        leaving = pool.submit(call, *request, timeout_s=300)
        try:
            wait_for(
                "its port", lambda: ":8090" not in lab.enter(3, "ss", "-lnt").stdout, pause_s=1
            )
        finally:
            lab.thaw(3, "engine")
        leaving.result()
    lab.enter(3, "docker", "rm", "-f", container.id, check=False)
    wait_for("the networks' end", lambda: "stknet" not in lab.enter(3, "ls", "/run/netns").stdout)
