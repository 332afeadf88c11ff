"""Network settings of containers are applied, and leave the containers reachable."""

from functools import partial

import pytest

from tests.e2e.networks.name_lookups import ASK, eventually, python, resolve
from tests.e2e.networks.plain_containers import address, create, run
from tools.lab.cluster import MANAGER, WORKERS, Cluster, Container, idle

IMAGE = "stackyard/hello:1"
READ = "import sys; print(open(sys.argv[1]).read())"
FIRST_WITH_SYSCTLS = 47  # minor version of the API of Docker Engine 27.4
MAC = "02:42:ac:11:99:01"


def is_known(cluster: Cluster, client: Container, *names: str) -> bool:
    return "unknown" not in resolve(cluster, client, *names)


@pytest.mark.variant(of="test_domain_name_and_mac_address_are_in_the_request")
def test_containers_with_their_own_mac_address_are_reachable(cluster: Cluster) -> None:
    create(cluster, "yard", "--attachable")
    file = cluster.compose_file(
        "networks: {yard: {external: true}}\n"
        f"services: {{web: {{image: '{IMAGE}', networks: [yard], mac_address: '{MAC}'}}}}\n"
    )
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    [web] = cluster.wait_running("shop_web", 1)
    box = run(cluster, 2, "box", "--network", "yard", "--mac-address", "02:42:ac:11:99:02")
    for asking, name, asked in ((box, "web", web), (web, "box", box)):
        eventually(name, True, partial(is_known, cluster, asking, name))
        page = partial(python, cluster, asking, ASK, f"http://{name}:8080/", "1")
        eventually(f"the answer of {name}", asked.id[:12], page)
    for container, mac in ((web, MAC), (box, "02:42:ac:11:99:02")):
        device = "/sys/class/net/eth0/address"
        assert python(cluster, container, READ, device) == mac
        assert address(cluster, container, "yard")


def test_driver_options_of_a_network_endpoint_reach_the_engine(cluster: Cluster) -> None:
    create(cluster, "yard", "--attachable")
    option, sysctl = "com.docker.network.endpoint.sysctls", "net.ipv4.conf.IFNAME.log_martians=1"
    compose = {
        "networks": {"yard": {"external": True}},
        "services": {"web": {**idle(), "networks": {"yard": {"driver_opts": {option: sysctl}}}}},
    }
    file = cluster.compose_file(compose)
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    network = f"name=yard,driver-opt={option}={sysctl}"
    here = ("--no-resolve-image", "--detach")
    cluster.docker("service", "create", "--name", "far", *here, "--network", network, IMAGE)
    made = [
        run(cluster, host, f"box{host}", "--network", network) for host in (MANAGER, WORKERS[0])
    ]
    for service in ("shop_web", "far"):
        made += cluster.wait_running(service, 1)
    for container in made:
        place = cluster.inspect(container)["NetworkSettings"]["Networks"]["yard"]
        # Docker's client makes lower case of it
        assert place["DriverOpts"][option].lower() == sysctl.lower()
        minor = cluster.lab.engine(container.host, "GET", "/version")["ApiVersion"].split(".")[1]
        if int(minor) >= FIRST_WITH_SYSCTLS:
            file = "/proc/sys/net/ipv4/conf/eth0/log_martians"
            assert python(cluster, container, READ, file) == "1"


@pytest.mark.variant(of="test_plain_containers_and_services_resolve_each_others_names")
def test_additional_addresses_of_a_plain_container_are_applied_or_rejected(
    cluster: Cluster,
) -> None:
    create(cluster, "yard", "--attachable")
    box = run(cluster, 2, "box", "--network", "yard", "--link-local-ip", "169.254.7.7")
    assert "169.254.7.7" in python(cluster, box, READ, "/proc/net/fib_trie")
    wanted = ("create", "--network", "name=yard,ip6=fd00::7", IMAGE)
    assert "no IPv6" in cluster.docker(*wanted, host=3, code=1).stderr
