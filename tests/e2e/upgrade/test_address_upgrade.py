"""Containers with one and with two interfaces serve side by side, on old and on new nodes."""

from functools import partial

import pytest

from tests.e2e.upgrade.earlier_releases import hosts_with, upgrade
from tests.support.host_name_server import SERVE, WHO, ask, interfaces, look_up, server, shell
from tools.lab.cluster import HOSTS, WORKERS, wait_for
from tools.support.small_image import import_small

ON_ALL_ADDRESSES = ["sh", "-c", SERVE.replace('"$$1:80"', "80")]


def members(value, path=""):
    """Return the paths of all members of a JSON value."""
    if isinstance(value, list):
        return {member for item in value for member in members(item, path)}
    if isinstance(value, dict):
        return {member for key in value for member in members(value[key], f"{path}.{key}")}
    return {path}


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_old_and_new_containers_reach_each_other_at_each_step_of_an_upgrade():
    def web(host):
        [container] = cluster.wait_running(f"s_web{host}", 1)
        return container

    def replace_container(host):
        old = web(host)
        cluster.lab.engine(host, "POST", f"/containers/{old.id}/kill")
        cluster.wait_running(f"s_web{host}", 1, without=[old.id])

    def assert_all_serve():
        for client in map(web, HOSTS):
            for host in HOSTS:
                wait_for("a peer", partial(ask, cluster, client, f"web{host}"))
                assert cluster.http(client.host, 8090 + host, WHO)

    def shown():
        task = cluster.api("GET", f"/tasks/{web(2).task}")
        return members([cluster.service("s_web2")["Endpoint"], task["NetworksAttachments"]])

    with hosts_with("8cfdb067") as cluster:
        cluster.stack("cluster", "init", "--advertise-addr", cluster.address(1))
        for host in WORKERS:
            cluster.join(host)
        import_small(cluster.lab, *HOSTS)
        services = {
            f"web{host}": server(host, command=ON_ALL_ADDRESSES, ports=[f"{8090 + host}:80"])
            for host in HOSTS
        }
        cluster.deploy("s", services)
        virtual = look_up(cluster, web(1), "web2")
        before = shown()

        for host in (2, 1, 3):
            containers = cluster.container_ids()
            upgrade(cluster, host)
            assert_all_serve()
            assert cluster.container_ids() == containers
            replace_container(2)
            assert_all_serve()

        assert [len(interfaces(cluster, web(host))) for host in HOSTS] == [2, 1, 2]
        assert shown() == before
        assert ask(cluster, web(1), virtual)[0] == look_up(cluster, web(1), "web2")
        address = look_up(cluster, web(1), "web3")
        replace_container(3)
        assert shell(cluster, web(3), "busybox hostname -i") == [address]
        assert_all_serve()
