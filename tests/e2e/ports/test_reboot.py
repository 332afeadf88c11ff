"""All hosts lose power: tasks, names and published ports return, and no other port is open."""

from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.lab.host import Host, in_parallel
from tools.workloads.probe_service import PORT, PROBE, probe, unchecked_server

ORDERS = {1: "netd engine stackd", 2: "engine stackd netd", 3: "engine netd stackd"}
"""In which the hosts' programs start."""


def test_a_stack_returns_after_a_power_failure(cluster: Cluster) -> None:
    lab = cluster.lab
    start = {"netd": lab.start_netd, "engine": lab.start_engine, "stackd": lab.start_stackd}

    def start_programs(host: Host) -> None:
        for program in ORDERS[host.index].split():
            start[program](host.index)

    cluster.deploy(
        "shop", {"web": unchecked_server(f"8080:{PORT}", placement={"max_replicas_per_node": 1})}
    )
    cluster.wait_running("shop_web", 2)
    for host in HOSTS:
        lab.poweroff(host)
    for host in HOSTS:
        lab.boot(host)
        assert lab.enter(host, "cat", "/proc/sys/net/ipv4/ip_forward").stdout == "0\n"
        assert not lab.enter(host, "nft", "list", "ruleset").stdout
    in_parallel(start_programs, lab.hosts())
    for host in HOSTS:
        cluster.wait_for_node(host, "ready")
    cluster.wait_running("shop_web", 2)

    for host in HOSTS:
        there = cluster.address(host % 3 + 1)
        wait_for(
            f"h{host} to reach both tasks",
            lambda h=host, there=there: answering(cluster, h, there, 8080) == {"1", "2"},
        )
        policy = lab.enter(host, "iptables", "-S", "FORWARD").stdout.splitlines()[0]
        assert policy == "-P FORWARD DROP"
    for container in cluster.containers("shop_web"):
        command = ("python3", "-c", PROBE.read_text(), "ask", "tcp", "web", str(PORT), "1")
        by_name = cluster.enter(container, *command)
        assert by_name.stdout.split()[0] in {"1", "2"}
    inner = plain_server(cluster, 3)
    wait_for("the server to listen", lambda: answering(cluster, 3, inner, PORT) == {"plain"})
    # As anybody on the hosts' network can do.
    lab.enter(1, "ip", "route", "add", inner, "via", cluster.address(3))
    try:
        assert answering(cluster, 1, inner, PORT, times=1) == {"error"}
    finally:
        lab.enter(1, "ip", "route", "delete", inner)


def answering(cluster: Cluster, host: int, address: str, port: int, *, times: int = 4) -> set[str]:
    """Who answers a host that connects so many times."""
    asked = cluster.lab.enter(host, *probe("ask", "tcp", address, port, times))
    return {line.split()[0] for line in asked.stdout.splitlines()}


def plain_server(cluster: Cluster, host: int) -> str:
    """Run a container of the engine alone, which publishes nothing; its address."""
    command = ("python3", "-c", PROBE.read_text(), "serve", "plain", str(PORT))
    run = ("docker", "run", "-d", "-i", "stackyard/test:1", *command)
    made = cluster.lab.enter(host, *run).stdout.strip()
    about = cluster.lab.engine(host, "GET", f"/containers/{made}/json")
    return str(about["NetworkSettings"]["Networks"]["bridge"]["IPAddress"])
