"""What holds in every network: with IPv4, IPv6 or both, plain or encrypted."""

import ipaddress
import subprocess
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from cluster.model.ids import ServiceId
from cluster.model.networks.encryption import ENCRYPTED_VNI
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.networks.network_view import ServiceEndpoint
from tools.workloads.data_plane import PORT, PROBE, PYTHON, DataPlane, Net, eventually

KINDS = [f"{ip}-{way}" for ip in ("ipv4", "ipv6", "both") for way in ("plain", "encrypted")]
VARIANTS = dict.fromkeys(
    ("ipv4-encrypted", "ipv6-encrypted", "both-plain"),
    pytest.mark.variant(of="test_tasks_reach_each_other_across_nodes[both-encrypted]"),
)
GATEWAY, NEAR, FAR, CLIENT, ISOLATED, VIP = 1, 11, 12, 21, 22, 200  # host numbers
SERVICE = ServiceId("idm_web")


@dataclass
class Cell:
    """A network with the containers near, far and asker, and an internal one: far and isolated."""

    net: Net
    internal: Net
    versions: tuple[int, ...]

    def at(self, number: int, version: int, net: Net | None = None) -> str:
        net = net or self.net
        ipv4 = f"{net.prefix}.{number}"
        if version == 4 or net.ipv6 is None:
            return ipv4
        return net.ipv6.gateway if number == GATEWAY else net.ipv6.address_of(ipv4)


def network(kind: str, number: int, *, is_internal: bool) -> Net:
    subnet = f"fd00:50:{number}::"
    ipv6 = Ipv6Subnet(
        subnet=f"{subnet}/64",
        gateway=f"{subnet}1",
        ip_range=f"{subnet}/64",
        is_alone=kind.startswith("ipv6"),
    )
    vip = f"10.51.{number}.{VIP}"
    return Net(
        f"matrix{number}",
        f"m{number}",
        (0x100100 + number) | (ENCRYPTED_VNI if kind.endswith("encrypted") else 0),
        f"10.51.{number}",
        is_internal=is_internal,
        ipv6=None if kind.startswith("ipv4") else ipv6,
        services=[ServiceEndpoint(service_id=SERVICE, name="m_web", aliases=("site",), vip=vip)],
    )


@pytest.fixture(scope="module")
def cells(plane: DataPlane) -> Iterator[dict[str, Cell]]:
    made = {
        kind: Cell(
            plane.add_network(network(kind, 10 + number, is_internal=False)),
            plane.add_network(network(kind, 20 + number, is_internal=True)),
            {"ipv4": (4,), "ipv6": (6,), "both": (4, 6)}[kind[:4]],
        )
        for number, kind in enumerate(KINDS)
    }
    nets, internal = [c.net for c in made.values()], [c.internal for c in made.values()]
    members = {
        "near": (1, NEAR, nets, SERVICE),
        "far": (2, FAR, nets + internal, SERVICE),
        "asker": (1, CLIENT, nets, ""),
        "isolated": (1, ISOLATED, internal, ""),
    }
    try:
        for name, (host, number, joined, service) in members.items():
            plane.run(host, name, {n.id: f"{n.prefix}.{number}" for n in joined}, service=service)
        yield made
    finally:
        for name in members.keys() & plane.containers.keys():
            plane.stop(name)
        for net in nets + internal:
            plane.remove_network(net)
        plane.send()


@pytest.fixture(params=[pytest.param(kind, marks=VARIANTS.get(kind, ())) for kind in KINDS])
def cell(request: pytest.FixtureRequest, cells: dict[str, Cell]) -> Cell:
    return cells[request.param]


def test_tasks_reach_each_other_across_nodes(plane: DataPlane, cell: Cell) -> None:
    for version in cell.versions:
        for name, number in (("near", NEAR), ("far", FAR)):
            answers = plane.ask("asker", "tcp", cell.at(number, version))
            assert answers == [f"{name} {cell.at(CLIENT, version)}"]
    shown = plane.inside("asker", "ip", "-o", "address", "show", "scope", "global").stdout
    own = {4: f" {cell.net.prefix}.", 6: f" fd00:50:{cell.net.name[1:]}:"}
    assert tuple(version for version in own if own[version] in shown) == cell.versions


def test_names_lead_to_addresses_and_back(plane: DataPlane, cell: Cell) -> None:
    name = cell.net.name
    for version, kind in ((4, "A"), (6, "AAAA")):
        if version not in cell.versions:
            assert plane.dns("asker", f"site.{name}", kind) == "0", "no such record"
            continue
        vip, near, far = (cell.at(number, version) for number in (VIP, NEAR, FAR))
        assert plane.dns("asker", f"site.{name}", kind) == f"0 {vip}"
        assert plane.dns("asker", f"tasks.m_web.{name}", kind, "tcp") == f"0 {near} {far}"
        gateway, pointer = cell.at(GATEWAY, version), ipaddress.ip_address(far).reverse_pointer
        assert plane.dns("asker", pointer, "PTR", server=gateway) == f"0 far.{name}."


def test_a_virtual_address_leads_to_the_tasks_in_turn(plane: DataPlane, cell: Cell) -> None:
    for version in cell.versions:
        vip, client = cell.at(VIP, version), cell.at(CLIENT, version)
        for kind in ("tcp", "udp"):
            answers = Counter(plane.ask("asker", kind, vip, count=4))
            assert answers == {f"near {client}": 2, f"far {client}": 2}
        assert plane.answering("near", "tcp", vip, count=2) == {"near": 1, "far": 1}


def test_dnsrr_gives_the_tasks_in_turn(plane: DataPlane, cell: Cell) -> None:
    (service,) = cell.net.services
    cell.net.services[:] = [ServiceEndpoint(service_id=SERVICE, name=service.name)]
    try:
        plane.send(1)
        for version in cell.versions:
            question = (f"m_web.{cell.net.name}", "A" if version == 4 else "AAAA", "unsorted")
            answers = {plane.dns("asker", *question) for _ in range(2)}
            near, far = cell.at(NEAR, version), cell.at(FAR, version)
            assert answers == {f"0 {near} {far}", f"0 {far} {near}"}
    finally:
        cell.net.services[:] = [service]
        plane.send(1)


def test_no_packet_passes_to_or_from_a_held_task(plane: DataPlane, cell: Cell) -> None:
    def echoes(name: str) -> int:
        lines = plane.inside(name, "nstat", "-asz", "IcmpInEchos", "Icmp6InEchos").stdout
        return sum(int(line.split()[1]) for line in lines.splitlines()[1:])

    def arrivals() -> list[int]:
        counts = []
        for sender, receiver, number in (("near", "far", FAR), ("far", "near", NEAR)):
            before = echoes(receiver)
            for version in cell.versions:
                plane.inside(sender, "busybox", "ping", "-c1", "-W1", cell.at(number, version))
            counts.append(echoes(receiver) - before)
        return counts

    far = cell.net.tasks["far"]
    cell.net.tasks["far"] = replace(far, state="draining", is_silent=True, is_held=True)
    try:
        plane.send(1)
        assert arrivals() == [0, 0]
    finally:
        cell.net.tasks["far"] = far
        plane.send(1)
    eventually(lambda: min(arrivals()) >= len(cell.versions), "packets in both directions")


def test_a_draining_task_keeps_only_its_tcp_connections(plane: DataPlane, cell: Cell) -> None:
    for vip in (cell.at(VIP, version) for version in cell.versions):
        with plane.holding("asker", vip) as one, plane.holding("asker", vip) as other:
            (kept,) = (held for held in (one, other) if held.peer.startswith("far"))
            with plane.states("draining", "far", hosts=(1,)):
                assert plane.answering("asker", "tcp", vip, count=4) == {"near": 4}
                assert kept.say("still there") == "still there"


def test_connections_to_a_task_that_ended_are_reset(plane: DataPlane, cell: Cell) -> None:
    for vip in (cell.at(VIP, version) for version in cell.versions):
        with plane.holding("asker", vip) as one, plane.holding("asker", vip) as other:
            (lost,) = (held for held in (one, other) if held.peer.startswith("far"))
            task = cell.net.tasks.pop("far")
            try:
                plane.send(1)
                assert lost.say("hello") == "error ConnectionResetError"
            finally:
                cell.net.tasks["far"] = task
                plane.send(1)


def test_no_route_leads_into_another_network(plane: DataPlane, cell: Cell) -> None:
    for version in cell.versions:
        target, gateway = cell.at(FAR, version), cell.at(GATEWAY, version, cell.internal)
        assert not plane.inside("isolated", "ip", "route", "add", target, "via", gateway).returncode
        try:
            assert plane.ask("isolated", "tcp", target) == ["error OSError"]  # unreachable
        finally:
            plane.inside("isolated", "ip", "route", "del", target)
    assert plane.dns("isolated", "near", "AAAA" if 6 in cell.versions else "A") == "3"


RECEIVE = """
import socket
with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as s:
    s.bind(("", 8009)); s.settimeout(60); print("ready", flush=True); print(s.recv(99).decode())
"""
SEND = """
import socket, sys
target, *sources = sys.argv[1:]
for source in sources:
    with socket.socket(socket.AF_INET6 if ":" in target else socket.AF_INET, socket.SOCK_DGRAM) as s:
        s.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        s.bind((source, 0)); s.sendto(source.encode(), (target, 8009))
"""


def test_packets_with_a_forged_source_are_dropped(plane: DataPlane, cell: Cell) -> None:
    def forged() -> int:
        networks = plane.lab.netd(1, "GET", "/counters")["networks"]
        return next(n.get("forged_packets", 0) for n in networks if n["id"] == cell.net.id)

    for version in cell.versions:
        before, own = forged(), cell.at(CLIENT, version)
        others = (cell.at(NEAR, version), cell.at(99, version))
        command = plane.argv_in("far", PYTHON, "-c", RECEIVE)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as receiver:
            assert receiver.stdout
            assert receiver.stdout.readline() == "ready\n"
            sent = plane.inside("asker", PYTHON, "-c", SEND, cell.at(FAR, version), *others, own)
            assert not sent.returncode, sent.stderr
            assert receiver.stdout.readline() == f"{own}\n"
        assert forged() == before + len(others)


def test_an_internal_network_has_no_way_out(plane: DataPlane, cell: Cell) -> None:
    host = plane.lab.host(2)
    for version in cell.versions:
        assert plane.answering("isolated", "tcp", cell.at(FAR, version, cell.internal)) == {
            "far": 1
        }
        outside = host.address if version == 4 else host.address6
        assert plane.ask("isolated", "tcp", outside) == ["error OSError"]
        gateway = cell.at(GATEWAY, version, cell.internal)
        assert plane.dns("isolated", "www.example.org", "AAAA", server=gateway) == "3"


def test_messages_of_1_mb_and_fragmented_datagrams_arrive(plane: DataPlane, cell: Cell) -> None:
    message = "0123456789abcdef" * (1 << 16)
    for version in cell.versions:
        far = cell.at(FAR, version)
        with plane.holding("asker", far) as held:
            is_same = held.say(message) == message
        assert is_same
        done = plane.inside("asker", PYTHON, PROBE, "large", far, str(PORT), "8000")
        assert done.stdout.startswith("8000 far "), done.stderr


def test_what_other_programs_remove_of_ipv6_is_restored(
    plane: DataPlane, cells: dict[str, Cell]
) -> None:
    cell = cells["both-plain"]
    inside = ("nsenter", f"--net=/run/netns/stknet-{cell.net.id}")
    assert not plane.inside("h1", *inside, "nft", "flush", "ruleset").returncode
    assert not plane.inside("h1", *inside, "ip", "route", "del", cell.at(FAR, 6)).returncode
    plane.lab.kill_netd(1)
    plane.lab.start_netd(1)
    eventually(
        lambda: plane.answering("asker", "tcp", cell.at(VIP, 6), count=2) == {"near": 1, "far": 1},
        "both tasks answer again",
    )
    assert "stackyard-sources" in plane.inside("h1", *inside, "nft", "list", "tables").stdout
