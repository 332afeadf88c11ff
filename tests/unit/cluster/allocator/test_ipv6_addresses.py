"""Networks with IPv6: their subnets, named addresses, and nodes that do not know them."""

import ipaddress
import json
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.allocator.service_networks import joins_ingress
from cluster.allocator.subnets import allocated
from cluster.api.convert.networks import network_json
from cluster.api.convert.tasks import task_json
from cluster.commands.ipv6 import unused_addresses, with_named_addresses
from cluster.dispatcher.attachments import attach
from cluster.dispatcher.network_views import NetworkViews
from cluster.engine.api_version import ApiVersion
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.ids import NodeId, TaskId
from cluster.model.networks.ipv6 import Ipv6Subnet, ipv6_subnet
from cluster.model.networks.network import Ipam, IpamConfig, Network
from cluster.model.networks.network_view import as_ipv6
from cluster.model.nodes.node import NETWORK_PLUGIN, Node
from cluster.model.services.service import Service
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import AttachRequest
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.allocator.allocator_world import World, new
from tests.unit.cluster.dispatcher.attaching_manager import NOW, Manager, seen
from tools.support.builders import make_network, make_node, make_service, make_state

LATEST = ApiVersion(1, 52)


def network(*configs: IpamConfig, name: str = "front", **spec: Any) -> Network:
    made = make_network(name)
    wanted = replace(made.spec, enable_ipv6=True, attachable=True, ipam=Ipam(config=configs))
    return allocated(make_state(), replace(made, spec=replace(wanted, **spec)))


def subnet_of(of: Network) -> Ipv6Subnet:
    found = ipv6_subnet(of)
    assert found is not None
    return found


FRONT = network(IpamConfig(subnet="fd00::/120", auxiliary_addresses={"printer": "fd00::2"}))
OF_THE_FIRST_RELEASE = replace(make_network("front", subnet="10.0.0.0/24"), spec=FRONT.spec)


def named(address: str, name: str = "db", **options: Any) -> Service:
    made = make_service(name, networks=("front",), **options)
    labels = {EXTENSION_LABEL: json.dumps({"networks": {"front": {"ipv6_address": address}}})}
    spec = with_named_addresses(make_state(FRONT), replace(made.spec, labels=labels))
    return replace(made, spec=spec)


def node(name: str, **options: Any) -> Node:
    made = make_node(name, addr="192.0.2.1", **options)
    assert made.description is not None
    engine = replace(made.description.engine, plugins=(NETWORK_PLUGIN,))
    description = replace(made.description, engine=engine)
    return replace(made, network_index=1, description=description)


def in_view(state: ClusterState) -> list[str]:
    view = NetworkViews(state).view_of(NodeId("a"))
    assert view is not None
    return [task.address for task in as_ipv6(view.networks[0]).tasks]


def test_each_network_gets_a_unique_local_prefix_of_its_own() -> None:
    one, other = (ipaddress.IPv6Network(subnet_of(network(name=name)).subnet) for name in "ab")
    assert one != other
    assert one.prefixlen == 64
    assert one.subnet_of(ipaddress.IPv6Network("fd00::/8"))


@pytest.mark.parametrize(
    ("config", "address"),
    [
        (IpamConfig(subnet="FD00:0::5/64"), "fd00::a00:5"),
        (IpamConfig(subnet="fd00::/120"), "fd00::5"),
        (IpamConfig(subnet="fd00::/64", ip_range="fd00::7:0/112"), "fd00::7:5"),
    ],
)
def test_an_ipv6_address_ends_with_the_ipv4_address(config: IpamConfig, address: str) -> None:
    ipv6 = subnet_of(network(config))
    assert (ipv6.gateway, ipv6.address_of("10.0.0.5")) == ("fd00::1", address)
    assert ipv6.ipv4_of(address, "10.0.0.0/24") == "10.0.0.5"
    assert not ipv6.ipv4_of("fd00::1:0:5", "10.0.0.0/24")


def test_a_small_ipv6_subnet_gets_an_ipv4_subnet_of_its_size() -> None:
    given = network(IpamConfig(subnet="fd00::/124")).allocation
    assert given is not None
    assert given.subnet == "10.199.0.0/28"


def test_a_network_shows_the_ip_versions_that_it_has() -> None:
    def shown(of: Network) -> tuple[object, ...]:
        said = network_json(of, LATEST)
        return said["EnableIPv4"], said["EnableIPv6"], [c["Subnet"] for c in said["IPAM"]["Config"]]

    assert shown(FRONT) == (True, True, ["10.199.0.0/24", "fd00::/120"])
    alone = network(IpamConfig(subnet="fd00::/64"), enable_ipv4=False)
    assert shown(alone) == (False, True, ["fd00::/64"])
    assert shown(OF_THE_FIRST_RELEASE)[:2] == (True, False)


def test_nothing_gets_an_address_that_is_named_for_another() -> None:
    db, web = named("FD00::0004"), make_service("web", networks=("front",))
    tasks = (new("w", web, node="a"), new("t", db, node="a"))
    world = World(FRONT, node("a"), web, db, *tasks)
    vips = {world.service(name).endpoint.virtual_ips[0].address for name in ("web", "db")}
    assert vips == {"10.199.0.3", "10.199.0.5"}
    for task in ("w", "t"):
        world.move(task, TaskState.RUNNING)
    assert in_view(world.state)[0] == "fd00::4"
    (place,) = task_json(world.task("t"), world.state)["NetworksAttachments"]
    assert (len(place["Addresses"]), place["IPv6Address"]) == (1, "fd00::4/120")


@pytest.mark.parametrize("address", ["fd00::", "fd00::1", "fd00::2", "fd00::50"])
def test_a_task_waits_while_its_named_address_is_taken(address: str) -> None:
    first, second = named("fd00::50", "first"), named(address)
    world = World(FRONT, first, new("a", first), second, new("b", second))
    assert world.task("a").status.state is TaskState.PENDING
    assert f"address {address} of network front is taken" in world.task("b").status.error


def test_a_named_address_passes_to_the_next_task_when_the_last_has_ended() -> None:
    db = named("fd00::50")
    world = World(FRONT, node("a"), db, new("t1", db, node="a"), new("t2", db, node="a"))
    world.move("t1", TaskState.RUNNING)
    world.move("t2", TaskState.ASSIGNED)
    assert in_view(world.state) == ["fd00::50"]


def test_a_named_address_that_no_task_gets_is_a_warning() -> None:
    several = named("fd00::50", replicas=2)
    assert several.spec.task_template.extensions is None
    (warning,) = unused_addresses(make_state(FRONT), several.spec)
    assert warning.endswith("not assigned to tasks: 2 replicas cannot share it")
    (warning,) = unused_addresses(make_state(OF_THE_FIRST_RELEASE), named("fd00::50").spec)
    assert warning.endswith("network front has no IPv6")


def test_a_node_cannot_report_the_address_of_another_container() -> None:
    manager = Manager(FRONT)
    manager.state = make_state(node("a"), FRONT)
    for _ in range(3):
        manager.attach("front")
    said = ("fd00::50", "fd00::50", "fe80::1%x")
    manager.report(*(replace(seen(f"p{n + 1}"), address6=one) for n, one in enumerate(said)))
    assert in_view(manager.state) == ["fd00::50", "fd00::4", "fd00::5"]


@pytest.mark.parametrize(
    ("where", "address", "said"),
    [
        (FRONT, "fd00::1", "is taken"),
        (FRONT, "fd01::9", "expected an IPv6 address in network front, fd00::/120"),
        (OF_THE_FIRST_RELEASE, "fd00::9", "network front has no IPv6"),
    ],
)
def test_a_plain_container_is_refused_an_address_that_it_cannot_have(
    where: Network, address: str, said: str
) -> None:
    tx = Transaction(make_state(node("a"), where), NOW)
    with pytest.raises((FailedPrecondition, InvalidArgument), match=said):
        attach(tx, NodeId("a"), AttachRequest(network="front", address6=address), TaskId("p"), {})


@pytest.mark.parametrize(
    ("names", "joins"), [(("front",), True), (("back",), False), (("back", "front"), True)]
)
def test_a_port_in_mode_host_is_no_way_out_of_internal_networks(
    names: tuple[str, ...], joins: bool
) -> None:
    ingress = make_network("ingress")
    ingress = replace(ingress, spec=replace(ingress.spec, ingress=True))
    state = make_state(FRONT, network(name="back", internal=True), ingress)
    spec = make_service("db", networks=names, host_ports=(5432,)).spec
    assert joins_ingress(state, spec.task_template, spec.endpoint_spec) is joins
