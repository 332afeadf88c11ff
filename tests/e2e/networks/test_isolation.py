"""Each kind of sender calls each address of each kind of receiver, over TCP and UDP.

The test opens its sockets in the containers' network namespaces. Receivers record who has reached
them, so a datagram counts even if no response could return. In the gate h1 has Docker 28 and h2 has
Docker 20.10.
"""

import contextlib
import ipaddress
import json
import selectors
import socket
import time
from collections.abc import Iterable, Iterator
from itertools import product
from typing import Any, NamedTuple

import msgspec
import pytest

from cluster.daemon.interpreter.process_settings import raise_file_limit
from cluster.model.networks.network_view import IngressView
from cluster.network.device_names import UPLINK_HOST_ADDRESS, UPLINK_INSIDE_ADDRESS
from cluster.network.kernel import namespaces
from cluster.network.ports.ingress_rules import PortRule, plan_ports
from tools.lab.client_host import ClientHost
from tools.lab.cluster import Cluster, idle, wait_for
from tools.lab.host import run, running
from tools.workloads.probe_service import PORT, both

HOSTS = (1, 2)
UNPUBLISHED = 5432
KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
QUIET_S = 1.5  # longer than TCP waits before it repeats its first packet
LIMIT_S = 60.0

PUBLISHED = {"ingress": 8080, "hostmode": 8081, "ipv6": 8082, "docker0": 8083, "bridge": 8084}
ON_LOOPBACK = {"ingress": 8090, "hostmode": 8091}
STACKS: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {  # the service and its network
    "portless": ({}, {"enable_ipv6": True}),
    "ingress": ({"ports": [*both(8080), *both(8090, host_ip="127.0.0.1")]}, {}),
    "hostmode": (
        {"ports": [*both(8081, mode="host"), *both(8091, mode="host", host_ip="127.0.0.1")]},
        {},
    ),
    "ipv6": ({"ports": both(8082)}, {"enable_ipv6": True}),
    "domain": ({"x-stack": {"http": f"app.test:{PORT}"}}, {}),
    "internal": ({}, {"internal": True}),
}
BRIDGES: dict[str, dict[str, Any]] = {  # the networks of plain containers, beside docker0
    "named": {"Options": {"com.docker.network.bridge.name": "apps0"}},
    "bridge": {},
    "internal-bridge": {"Internal": True},
}


class Party(NamedTuple):
    """A container, or with host 0 the machine outside the cluster."""

    kind: str
    host: int


class Call(NamedTuple):
    sender: Party
    address: str
    port: int
    protocol: str


OUTSIDE = Party("outside", 0)


class Matrix:
    """The parties with their namespaces; each listens on `PORT` and `UNPUBLISHED`."""

    def __init__(self, cluster: Cluster, client: ClientHost) -> None:
        self.cluster, self.client = cluster, client
        self.spaces = {OUTSIDE: f"{cluster.lab.label}-client"}
        self.addresses: dict[Party, set[str]] = {}

    def add(self, party: Party, container: str, virtual: Iterable[str] = ()) -> None:
        lab = self.cluster.lab
        pid = lab.engine(party.host, "GET", f"/containers/{container}/json")["State"]["Pid"]
        init = running(lab.host(party.host), "init")
        self.spaces[party] = f"/proc/{init}/root/proc/{pid}/ns/net"
        links = json.loads(run("nsenter", f"--net={self.spaces[party]}", "ip", "-j", "a").stdout)
        own = {one["local"] for link in links[1:] for one in link["addr_info"]}
        self.addresses[party] = {*own, *virtual}

    def route_through(self, host: int) -> None:
        """Let the outside machine send everything to a host, as its neighbour can."""
        node = self.cluster.lab.host(host)
        for gateway in (node.address, node.address6):
            run(*self.client.argv("ip", "route", "replace", "default", "via", gateway))

    def reached(self, calls: list[Call], expected: Iterable[Call] = ()) -> dict[Call, Party]:
        """Make all calls at once, and return who has received which; the `expected` must arrive."""
        found: dict[Call, Party] = {}
        missing = set(expected)
        with contextlib.ExitStack() as opened, selectors.DefaultSelector() as waiting:
            for party, port, kind in product(self.spaces, (PORT, UNPUBLISHED), KINDS.values()):
                listener = opened.enter_context(self._listen(party, port, kind))
                waiting.register(listener, selectors.EVENT_READ, party)
            for number, call in enumerate(calls):
                for end in self._connect(call, opened):
                    waiting.register(end, selectors.EVENT_WRITE, number)
            deadline = time.monotonic() + LIMIT_S
            while (ready := waiting.select(QUIET_S)) or (missing and time.monotonic() < deadline):
                for key, _ in ready:
                    if said := _advance(key, waiting, opened):
                        found[calls[int(said)]] = key.data
                        missing.discard(calls[int(said)])
        assert not missing, "\n".join(map(str, sorted(missing)))
        return found

    def _listen(self, party: Party, port: int, kind: int) -> socket.socket:
        with namespaces.inside(self.spaces[party]):
            listener = socket.socket(socket.AF_INET6, kind)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("::", port))
        if kind == socket.SOCK_STREAM:
            listener.listen(1024)
        return listener

    def _connect(self, call: Call, opened: contextlib.ExitStack) -> list[socket.socket]:
        """Begin a call; a link-local address is called through each link."""
        family = socket.AF_INET6 if ":" in call.address else socket.AF_INET
        with namespaces.inside(self.spaces[call.sender]):
            places: list[tuple[Any, ...]] = [(call.address, call.port)]
            if call.address.startswith("fe80:"):
                places = [(*places[0], 0, index) for index, _ in socket.if_nameindex()[1:]]
            kind = KINDS[call.protocol] | socket.SOCK_NONBLOCK
            ends = [opened.enter_context(socket.socket(family, kind)) for _ in places]
        for end, place in zip(ends, places, strict=True):
            end.connect_ex(place)
        return ends


def _advance(
    key: selectors.SelectorKey, waiting: selectors.BaseSelector, opened: contextlib.ExitStack
) -> bytes:
    """Do what a socket is ready for, and return the number of a call that it has received."""
    end = key.fileobj
    assert isinstance(end, socket.socket)
    if end.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        waiting.register(opened.enter_context(end.accept()[0]), selectors.EVENT_READ, key.data)
    elif key.events == selectors.EVENT_WRITE:
        waiting.unregister(end)
        with contextlib.suppress(OSError):
            end.send(b"%d" % key.data)
    else:
        if end.type == socket.SOCK_STREAM:
            waiting.unregister(end)
        return end.recv(16)
    return b""


def calls_of(senders: Iterable[Party], addresses: Iterable[str], *ports: int) -> list[Call]:
    return [Call(*one) for one in product(senders, sorted(addresses), ports, KINDS)]


def start_plain(matrix: Matrix, kind: str, host: int) -> None:
    engine, network = matrix.cluster.lab.engine, "bridge"
    if kind in BRIDGES:
        network = f"of-{kind}"
        engine(host, "POST", "/networks/create", {"Name": network, **BRIDGES[kind]})
    ports = [f"{PORT}/{protocol}" for protocol in KINDS if kind in PUBLISHED]
    bindings = {port: [{"HostPort": str(PUBLISHED[kind])}] for port in ports}
    body = {
        "Image": idle()["image"],
        "ExposedPorts": {port: {} for port in ports},
        "HostConfig": {"NetworkMode": network, "PortBindings": bindings},
    }
    made = engine(host, "POST", "/containers/create", body)["Id"]
    engine(host, "POST", f"/containers/{made}/start")
    matrix.add(Party(kind, host), made)


def deploy(matrix: Matrix, kind: str) -> None:
    cluster, (settings, network) = matrix.cluster, STACKS[kind]
    service = idle(mode="global", placement={"constraints": ["node.hostname != h3"]}) | settings
    file = cluster.compose_file({"services": {"app": service}, "networks": {"default": network}})
    cluster.stack("deploy", "-c", file, "--detach", "--resolve-image", "never", kind)
    cluster.wait_running(f"{kind}_app", len(HOSTS))  # nothing answers for its domain yet
    ips = cluster.service(f"{kind}_app")["Endpoint"]["VirtualIPs"]
    virtual = [ip[key].partition("/")[0] for ip in ips for key in ip.keys() - {"NetworkID"}]
    for container in cluster.containers(f"{kind}_app"):
        places = cluster.api("GET", f"/tasks/{container.task}")["NetworksAttachments"]
        # No interface of the container shows its address in the ingress network.
        of_task = [address.partition("/")[0] for place in places for address in place["Addresses"]]
        matrix.add(Party(kind, container.host), container.id, [*virtual, *of_task])


@pytest.fixture(scope="module")
def matrix(hosts: Cluster) -> Iterator[Matrix]:
    raise_file_limit()
    hosts.restore()
    with ClientHost(hosts.lab).plugged_in() as client:
        made = Matrix(hosts, client)
        for host in HOSTS:  # first, as stack-netd looks for chosen names at intervals only
            start_plain(made, "named", host)
        for kind in STACKS:
            deploy(made, kind)
        for kind, host in product(("docker0", "bridge", "internal-bridge"), HOSTS):
            start_plain(made, kind, host)
        yield made
    hosts.restore()
    for kind, host in product(BRIDGES, HOSTS):
        hosts.lab.engine(host, "DELETE", f"/networks/of-{kind}")


def strangers(found: dict[Call, Party]) -> list[str]:
    return sorted(f"{call} -> {to}" for call, to in found.items() if to.kind != call.sender.kind)


def test_containers_reach_their_own_stack_and_no_other_container(matrix: Matrix) -> None:
    addresses = {UPLINK_HOST_ADDRESS, UPLINK_INSIDE_ADDRESS}.union(*matrix.addresses.values())
    for host in map(matrix.cluster.lab.host, HOSTS):
        addresses |= {host.address, host.address6}
    for host in HOSTS:
        senders = [party for party in matrix.addresses if party.host == host]
        own: list[Call] = []
        for kind in STACKS:
            config = matrix.cluster.api("GET", f"/networks/{kind}_default")["IPAM"]["Config"]
            subnets = [ipaddress.ip_network(one["Subnet"]) for one in config]
            inside = {a for a, net in product(addresses, subnets) if ipaddress.ip_address(a) in net}
            assert len(inside) == 3 * len(subnets)  # two tasks and a virtual address
            own += calls_of([Party(kind, host)], inside, PORT, UNPUBLISHED)
        found = matrix.reached(calls_of(senders, addresses, PORT, UNPUBLISHED), own)
        assert strangers(found) == []
        assert set(found.values()) >= set(senders)


@pytest.mark.parametrize("host", HOSTS)
def test_a_neighbour_that_routes_through_a_node_reaches_no_task(matrix: Matrix, host: int) -> None:
    matrix.route_through(host)
    # Without its own loopback addresses, the machine sends those to the node as well.
    script = "ip -4 address flush dev lo; echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet"
    run(*matrix.client.argv("sh", "-ec", script))
    addresses = {UPLINK_INSIDE_ADDRESS}.union(*matrix.addresses.values())
    control = calls_of([OUTSIDE], [UPLINK_HOST_ADDRESS], PUBLISHED["ingress"])
    calls = calls_of([OUTSIDE], addresses, PORT, UNPUBLISHED)
    calls += calls_of([OUTSIDE], ["127.0.0.1", matrix.cluster.address(host)], *ON_LOOPBACK.values())
    found = matrix.reached([*control, *calls], control)
    # Docker 20.10 opens what a plain container publishes on the container's own address too.
    published = {("docker0", PORT), ("bridge", PORT), ("ingress", PUBLISHED["ingress"])}
    assert strangers({c: to for c, to in found.items() if (to.kind, c.port) not in published}) == []


def test_published_ports_and_the_outside_are_reached_unless_a_network_is_internal(
    matrix: Matrix,
) -> None:
    nodes = [matrix.cluster.lab.host(host) for host in HOSTS]
    calls = calls_of(matrix.spaces, [node.address for node in nodes], *PUBLISHED.values())
    calls += calls_of([OUTSIDE], [node.address6 for node in nodes], *PUBLISHED.values())
    calls += calls_of(matrix.addresses, [matrix.client.address], PORT)
    # Docker 20.10 lets the containers of its own internal networks call their host.
    calls = [call for call in calls if call.sender.kind != "internal-bridge"]
    expected = {call for call in calls if call.sender.kind != "internal"}
    found = matrix.reached(calls, expected)
    owners = {port: kind for kind, port in PUBLISHED.items()} | {PORT: OUTSIDE.kind}
    assert {c: to.kind for c, to in found.items()} == {c: owners[c.port] for c in expected}


def test_tasks_reach_machines_behind_a_bridge_of_the_host(matrix: Matrix) -> None:
    """Its name begins as those of the engine's bridges do."""
    lab = matrix.cluster.lab
    peer = ("peer", "name", "to-lan", "netns", str(running(lab.host(2), "init")))
    run(*matrix.client.argv("ip", "link", "add", "lan", "up", "type", "veth", *peer))
    run(*matrix.client.argv("ip", "address", "add", "192.0.2.2/24", "dev", "lan"))
    lab.enter(2, "ip", "link", "add", "br-lan", "up", "type", "bridge")
    try:
        lab.enter(2, "ip", "link", "set", "to-lan", "up", "master", "br-lan")
        lab.enter(2, "ip", "address", "add", "192.0.2.1/24", "dev", "br-lan")
        calls = calls_of([Party("ingress", 2)], ["192.0.2.2"], PORT)
        wait_for("stack-netd to see the bridge", lambda: len(matrix.reached(calls)) == len(calls))
    finally:
        lab.enter(2, "sh", "-c", "ip link delete br-lan; ip link delete to-lan")


def test_each_published_port_uses_the_share_of_its_stack(matrix: Matrix) -> None:
    ingress = msgspec.convert(
        matrix.cluster.lab.netd(1, "GET", "/view")["ingress"], IngressView, str_keys=True
    )
    task = next(one for one in ingress.network.tasks if one.name.startswith("domain_"))
    own = PortRule(protocol="tcp", published_port=81, target_port=81, backends=(task.address,))
    ports, _ = plan_ports(ingress, {own.key: own})
    stacks = {rule.published_port: rule.stack for rule in ports.values()}
    assert stacks == {81: "domain", 8080: "ingress", 8090: "ingress", 8082: "ipv6"}
