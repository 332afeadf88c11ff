"""A container has one address in each of its networks, and keeps it."""

import pytest

from tests.e2e.networks.name_lookups import eventually
from tests.support.host_name_server import WHO, ask, interfaces, look_up, server, shell
from tools.lab.cluster import HOSTS, wait_for
from tools.support.small_image import import_small


@pytest.fixture(autouse=True)
def _image(cluster):
    import_small(cluster.lab, *HOSTS)


def test_a_server_on_its_host_name_is_reached_by_peers_and_visitors(cluster):
    host = 1
    both = ["back", "default"]
    services = {
        "one": server(host, ports=["8090:80"]),
        "two": server(host, ports=["8091:80"], networks=both),
        "inner": server(host, networks=["back"]) | {"x-stack": {"http": "inner.test:80"}},
        "hidden": server(host, networks=["back"]),
        "peer": server(3, networks=both),
    }
    file = cluster.compose_file({"services": services, "networks": {"back": {"internal": True}}})
    cluster.stack("deploy", "--stable", "0", "--resolve-image", "never", "-c", file, "s")
    [peer] = cluster.containers("s_peer")
    for name, port, count in (("one", 8090, 1), ("two", 8091, 2), ("inner", None, 1)):
        [container] = cluster.containers(f"s_{name}")
        assert len(interfaces(cluster, container)) == count
        address, _ = wait_for(name, lambda name=name: ask(cluster, peer, name))
        assert look_up(cluster, peer, name) == address
        if port is not None:
            visited = ask(cluster, peer, f"{cluster.address(1)}:{port}")
            assert visited == [address, cluster.address(3)]

    # A container in only internal networks finds names, but has no way out beside one with a domain.
    [hidden] = cluster.containers("s_hidden")
    assert ask(cluster, hidden, "inner")[0] == address
    leaving = f"busybox timeout 5 busybox wget -qO- http://{cluster.address(1)}:8090 2>&1 || true"
    assert "unreachable" in shell(cluster, hidden, leaving)


@pytest.mark.variant(of="test_a_server_on_its_host_name_is_reached_by_peers_and_visitors")
def test_a_replica_keeps_its_address_and_clients_may_remember_it(cluster):
    def deploy(web):
        cluster.deploy("s", {"web": web, "peer": server(3)})

    def answers_from(address):
        eventually("the server", address, lambda: ask(cluster, peer, remembered)[0])

    deploy(server(1, ports=["8090:80"]))
    [peer] = cluster.containers("s_peer")
    [web] = cluster.containers("s_web")
    remembered = look_up(cluster, peer, "web")
    answers_from(remembered)

    cluster.lab.engine(1, "POST", f"/containers/{web.id}/kill")
    cluster.wait_running("s_web", 1, without=[web.id])
    answers_from(remembered)

    # It moves to another node, after a step that needs the old task to go on serving.
    step = {"command": ["busybox", "wget", "-qO-", f"http://{remembered}{WHO}"]}
    deploy(server(2, ports=["8090:80"], pre_start=[step]))
    answers_from(remembered)
    assert cluster.http(3, 8090, WHO).split()[0] == remembered

    deploy(server(2))
    cluster.stack("stop", "s_web")
    assert look_up(cluster, peer, "web") == remembered
    assert "refused" in shell(cluster, peer, f"busybox wget -qO- http://{remembered} 2>&1 || true")
    cluster.stack("start", "s_web")
    answers_from(remembered)

    # With a domain it starts first. It then alternates between two addresses.
    domain = {"x-stack": {"http": "s.test:80"}}

    def with_domain(host, release):
        deploy(server(host, environment=[f"RELEASE={release}"], **domain))
        [web] = cluster.wait_running("s_web", 1)
        [address] = shell(cluster, web, "busybox hostname -i")
        assert look_up(cluster, web, "web") == address
        answers_from(address)
        return address

    assert with_domain(1, "a") != remembered
    assert with_domain(1, "b") == remembered

    deploy(server(2, {"update_config": {"order": "start-first"}}, **domain))
    [web] = cluster.wait_running("s_web", 1)
    [other] = shell(cluster, web, "busybox hostname -i")
    assert len({remembered, other, look_up(cluster, peer, "web")}) == 3
    answers_from(other)
