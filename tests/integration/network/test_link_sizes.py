"""Published ports on hosts whose links carry more or less than 1500 bytes."""

import contextlib
import itertools
from collections.abc import Iterator

import pytest

from cluster.model.ids import ServiceId
from cluster.model.networks.network_view import PublishedPort, ServiceEndpoint
from tools.lab.host import run
from tools.workloads.data_plane import INGRESS, PORT, PROBE, PYTHON, DataPlane, eventually


@contextlib.contextmanager
def links_of(plane: DataPlane, size: int) -> Iterator[None]:
    """Have all links between hosts and client carry packets of a size."""

    def set_all(size: int) -> None:
        hosts = [f"h{i}" for i in range(1, plane.count + 1)]
        for device in (*hosts, "client", "bridge"):
            run("ip", "-n", plane.lab.switch.name, "link", "set", device, "mtu", str(size))
        for place in (*hosts, "client"):
            changed = plane.inside(place, "ip", "link", "set", "eth0", "mtu", str(size))
            assert not changed.returncode, changed.stderr

        def tunnels() -> set[int]:
            networks = [n for h in hosts for n in plane.lab.netd(h, "GET", "/status")["networks"]]
            return {n["mtu"] for n in networks if n["name"] == "ingress"}

        eventually(lambda: tunnels() == {min(size, 1500) - 50}, "the tunnels follow", limit_s=90)

    set_all(size)
    try:
        yield
    finally:
        set_all(1500)


@contextlib.contextmanager
def service(plane: DataPlane) -> Iterator[set[str]]:
    """Have a service at port 8083 whose containers are made for the links as they are; its tasks."""
    name = ServiceId("idlarge")
    plane.nets[INGRESS].services.append(
        ServiceEndpoint(service_id=name, name="shop_large", aliases=(), vip="")
    )
    before = list(plane.ports)
    plane.ports += [
        PublishedPort(protocol=kind, published_port=8083, target_port=PORT, service_id=name)
        for kind in ("tcp", "udp")
    ]
    tasks = {"large.1": 1, "large.2": 2}
    for task, host in tasks.items():
        plane.run(host, task, {INGRESS: f"10.255.1.6{host}"}, service=name)
    try:
        yield set(tasks)
    finally:
        for task in tasks:
            plane.stop(task)
        plane.nets[INGRESS].services.pop()
        plane.ports = before
        plane.send()


@pytest.mark.parametrize("size", [1450, 9000])
def test_large_datagrams_pass_published_ports(plane: DataPlane, size: int) -> None:
    datagram_bytes = min(size - 28, 8000)  # one packet on the client's link
    with links_of(plane, size), service(plane) as tasks:
        for host, is_own in itertools.product((1, 3), (False, True)):  # with a task and without
            address, place = plane.lab.host(host).address, f"h{host}" if is_own else "client"
            arguments = ("large", address, "8083", str(datagram_bytes))
            said = [plane.inside(place, PYTHON, PROBE, *arguments) for _ in tasks]
            assert [one.stderr for one in said] == [""] * len(tasks)
            answers = {tuple(one.stdout.split()[:2]) for one in said}
            assert answers == {(str(datagram_bytes), task) for task in tasks}
            with plane.holding(place, address, 8083) as held:
                text = "x" * 300_000
                assert held.say(text) == text
