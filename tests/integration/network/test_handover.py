"""Addresses that pass from task to task, and who may use the link to the ingress network."""

import pytest
from msgspec.structs import replace

from cluster.model.networks.network_view import ServiceEndpoint
from tools.workloads.data_plane import INGRESS, PORT, PYTHON

FRONT = "frontnet00"
ADDRESS = "10.50.1.70"
REFUSED = ["error ConnectionRefusedError"]
SEND = """
import socket, sys
with socket.socket(type=socket.SOCK_DGRAM) as sender:
    sender.sendto(b"x", (sys.argv[1], int(sys.argv[2])))
"""


@pytest.fixture
def front(plane):
    net = plane.nets[FRONT]
    service = ServiceEndpoint(
        service_id="idone",
        name="one",
        vip="10.50.1.201",
        address=ADDRESS,
        named_addresses=(ADDRESS,),
    )
    net.services.append(service)
    yield net
    net.services.remove(service)
    for name in {"old", "new"} & plane.containers.keys():
        plane.stop(name)
    plane.send()


def mark(plane, name, **members):
    tasks = plane.nets[FRONT].tasks
    tasks[name] = replace(tasks[name], **members)
    plane.send()


def test_a_third_node_drops_what_a_predecessor_sends(plane, front):
    plane.run(2, "old", {FRONT: ADDRESS}, service="idone")
    stale = dict(front.tasks)
    plane.set_state("old", "")
    plane.run(3, "new", {FRONT: ADDRESS}, service="idone")
    mark(plane, "new", shares_address=True)
    assert plane.answering("web.2", "tcp", ADDRESS) == {"new": 1}  # beside the old container
    current = front.tasks
    front.tasks = stale
    plane.send(2)  # as if it had lost only the managers
    front.tasks = current
    assert plane.answering("web.2", "tcp", ADDRESS) == {"old": 1}

    plane.inside("old", PYTHON, "-c", SEND, "10.50.1.21", "7001")
    plane.inside("new", PYTHON, "-c", SEND, "10.50.1.21", "7002")
    assert plane.connections("h1/stknet-frontnet", 7002)
    assert not plane.connections("h1/stknet-frontnet", 7001)


def test_the_holder_takes_its_address_from_a_container_that_does_not_end(plane, front):
    plane.run(1, "old", {FRONT: ADDRESS, INGRESS: "10.255.1.70"}, service="idone")
    plane.set_state("old", "")
    plane.run(1, "new", {FRONT: ADDRESS, INGRESS: "10.255.1.71"}, service="idone")
    plane.stop("old")
    assert plane.answering("web.2", "tcp", ADDRESS) == {"new": 1}
    assert "error" not in plane.answering("new", "udp", plane.lab.host(3).address, 8080)


def test_a_named_address_leads_to_its_replica_or_else_to_the_others(plane, front):
    plane.send()
    assert plane.dns("cli.1", "one") == f"0 {ADDRESS}"
    assert plane.ask("cli.1", "tcp", ADDRESS) == REFUSED
    plane.run(2, "old", {FRONT: ADDRESS}, service="idone")
    mark(plane, "old", state="starting", is_closed=True)  # it reads its dump
    assert plane.ask("cli.1", "tcp", ADDRESS) == plane.ask("web.2", "tcp", ADDRESS) == REFUSED
    assert plane.answering("old", "tcp", "10.50.1.21") == {"cli.1": 1}
    mark(plane, "old", state="serving", is_closed=False)

    plane.run(3, "new", {FRONT: "10.50.1.71"}, service="idone")
    assert plane.answering("cli.1", "tcp", ADDRESS, PORT, 4) == {"old": 4}
    with plane.holding("cli.1", ADDRESS) as held:
        mark(plane, "old", state="draining")
        assert plane.answering("cli.1", "tcp", ADDRESS, PORT, 4) == {"new": 4}
        assert plane.answering("new", "tcp", ADDRESS) == {"old": 1}
        assert held.say("x") == "x"


def test_a_container_without_an_ingress_address_cannot_use_the_link(plane):
    entry = plane.lab.host(3).address
    way = (entry, "via", "10.50.1.1")
    assert not plane.inside("cli.1", "ip", "route", "add", *way).returncode
    try:
        assert plane.answering("cli.1", "tcp", entry, 8080) == {"error": 1}
    finally:
        plane.inside("cli.1", "ip", "route", "delete", *way)
