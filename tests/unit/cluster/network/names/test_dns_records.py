"""Which names a container can look up."""

import ipaddress
import socket

import pytest
from msgspec.structs import replace

from cluster.model.ids import NetworkId, ServiceId, TaskId
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.networks.network_view import NetworkView, ServiceEndpoint
from cluster.network.names.dns_records import Lookup, build_directory, look_up
from tests.unit.cluster.network.views import back, front, task, view

WEB, DB = socket.inet_aton("10.0.1.2"), socket.inet_aton("10.0.2.2")


def packed(*addresses: str) -> tuple[bytes, ...]:
    return tuple(socket.inet_aton(address) for address in addresses)


@pytest.mark.parametrize(
    ("name", "addresses"),
    [
        ("shop_web", ("10.0.1.2",)),
        ("web", ("10.0.1.2",)),
        ("web.shop_front", ("10.0.1.2",)),
        ("tasks.web", ("10.0.1.11", "10.0.1.12")),
        ("tasks.shop_web", ("10.0.1.11", "10.0.1.12")),
        ("rr", ("10.0.1.21", "10.0.1.22")),
        ("web.1", ("10.0.1.11",)),
        ("web.3", ()),  # draining
        ("db", ("10.0.2.2",)),  # of the container's other network
        ("db.shop_back", ("10.0.2.2",)),
    ],
)
def test_a_container_finds_the_names_of_all_its_networks(
    name: str, addresses: tuple[str, ...]
) -> None:
    found = look_up(build_directory(view()), "front000", "10.0.1.31", name.encode())
    assert found == Lookup(packed(*addresses), exists=True)


@pytest.mark.parametrize("name", ["web", "tasks.web", "web.shop_front", "db"])
def test_names_may_end_with_the_search_domain(name: str) -> None:
    directory = build_directory(view())
    plain = look_up(directory, "front000", "10.0.1.31", name.encode())
    searched = look_up(directory, "front000", "10.0.1.31", f"{name}.stackyard.internal".encode())
    assert searched.addresses
    assert searched.addresses == plain.addresses


@pytest.mark.parametrize("name", ["nobody", "www.example.org", "11.1.0.10.in-addr.arpa"])
def test_unknown_names_in_the_search_domain_are_not_forwarded(name: str) -> None:
    asked = f"{name}.stackyard.internal".encode()
    assert look_up(build_directory(view()), "front000", "10.0.1.11", asked) == Lookup()


IPV6 = Ipv6Subnet(subnet="fd00::/64", gateway="fd00::1", ip_range="fd00::/64")


def texts(found: Lookup) -> list[str]:
    return [str(ipaddress.ip_address(address)) for address in found.addresses or ()]


def test_a_network_with_ipv6_has_both_addresses_of_a_name_and_their_pointers() -> None:
    named = replace(task("web.1", "10.0.1.11", 1, "web"), address6="fd00::7")
    directory = build_directory(view(replace(front(named), ipv6=IPV6)))

    def ask(name: str) -> Lookup:
        return look_up(directory, "front000", "fd00::7", name.encode())

    assert texts(ask("web")) == ["10.0.1.2", "fd00::a00:102"]
    assert texts(ask("tasks.web")) == ["10.0.1.11", "fd00::7"]
    assert ask(ipaddress.ip_address("fd00::7").reverse_pointer).pointer == b"web.1.shop_front"
    assert ask(ipaddress.ip_address("fd00::8").reverse_pointer) == Lookup(), "not forwarded"
    for other in (ipaddress.ip_address("fd01::8").reverse_pointer, "1.ip6.arpa", "x.y.ip6.arpa"):
        assert ask(other) == Lookup(may_forward=True)


def test_the_other_ip_version_comes_from_another_network_for_the_same_service_only() -> None:
    own = task("cli.1", "10.0.1.31", 1, "")
    web = next(service for service in front().services if service.name == "shop_web")
    only6 = replace(IPV6, is_alone=True)
    for service, expected in (
        (replace(web, vip="10.0.2.2"), ["10.0.1.2", "fd00::a00:202"]),
        (replace(web, name="blog_web", vip="10.0.2.2"), ["10.0.1.2"]),
    ):
        members = (replace(own, address="10.0.2.31"),)
        other = replace(back(), services=(service,), tasks=members, ipv6=only6)
        directory = build_directory(view(front(own), other))
        assert texts(look_up(directory, "front000", "10.0.1.31", b"web")) == expected


def test_a_host_name_resolves_unless_a_service_has_that_name() -> None:
    named = replace(task("web.1", "10.0.1.11", 1, "web"), hostnames=("0123456789ab", "Kafka-1"))
    like_its_service = replace(task("web.2", "10.0.1.12", 2, "web"), hostnames=("web",))
    directory = build_directory(view(front(named, like_its_service), back()))
    for name in (b"kafka-1", b"0123456789ab", b"kafka-1.shop_front"):
        found = look_up(directory, "front000", "10.0.1.11", name)
        assert found == Lookup(packed("10.0.1.11"), exists=True)
    assert look_up(directory, "front000", "10.0.1.11", b"web").addresses == packed("10.0.1.2")


@pytest.mark.parametrize("name", ["db", "tasks.db", "nobody", "tasks.nobody", "x.shop_front"])
def test_unknown_names_of_the_cluster_are_not_forwarded(name: str) -> None:
    found = look_up(build_directory(view()), "front000", "10.0.1.11", name.encode())
    assert found == Lookup()


def test_external_names_are_forwarded_except_from_internal_networks() -> None:
    directory = build_directory(view())
    name = b"www.example.org"
    assert look_up(directory, "front000", "10.0.1.11", name) == Lookup(may_forward=True)
    assert look_up(directory, "back0000", "10.0.2.31", name) == Lookup(may_forward=True)
    assert look_up(directory, "back0000", "10.0.2.11", name) == Lookup()


def test_containers_with_resolvers_use_them_for_external_names() -> None:
    own = replace(task("cli", "10.0.1.31", 1), has_resolvers=True)
    directory = build_directory(view(front(own, task("web.1", "10.0.1.11", 1, "web")), back()))

    def found(client: str, name: bytes) -> Lookup:
        return look_up(directory, "front000", client, name)

    assert found("10.0.1.31", b"www.example.org") == Lookup(
        may_forward=True, has_own_resolvers=True
    )
    assert found("10.0.1.11", b"www.example.org") == Lookup(may_forward=True)
    assert found("10.0.1.31", b"web") == Lookup(packed("10.0.1.2"), exists=True)
    assert found("10.0.1.31", b"nobody") == Lookup()


def test_addresses_resolve_to_names() -> None:
    directory = build_directory(view())

    def pointer(name: bytes) -> Lookup:
        return look_up(directory, "front000", "10.0.1.11", name)

    assert pointer(b"12.1.0.10.in-addr.arpa").pointer == b"web.2.shop_front"
    assert pointer(b"2.1.0.10.in-addr.arpa").pointer == b"shop_web.shop_front"
    assert pointer(b"99.1.0.10.in-addr.arpa") == Lookup()
    assert pointer(b"1.2.0.192.in-addr.arpa") == Lookup(may_forward=True)
    assert pointer(b"x.in-addr.arpa") == Lookup(may_forward=True)


@pytest.mark.parametrize(
    ("network", "container", "pointer"),
    [
        ("n" * 63, "web", "web." + "n" * 63),
        ("n" * 64, "web", "web"),
        ("a..b", "web", "web"),
        ("front.", "web", "web"),
        (".".join(["n" * 62] * 4), "web", "web"),
        ("front", "c" * 64, ""),
    ],
)
def test_an_address_resolves_to_no_name_that_dns_cannot_carry(
    network: str, container: str, pointer: str
) -> None:
    usual = next(one for one in view().networks if one.id == "front000")
    named = replace(usual, name=network, tasks=[replace(t, name=container) for t in usual.tasks])
    directory = build_directory(replace(view(), networks=(named,)))
    found = look_up(directory, "front000", "10.0.1.11", b"11.1.0.10.in-addr.arpa")
    assert (found.pointer.decode(), found.exists) == (pointer, bool(pointer))


def test_an_unchanged_network_keeps_its_zone() -> None:
    before = build_directory(view())
    after = build_directory(view(front(), back()), before)
    assert after.zones["front000"] is before.zones["front000"]


def shared(*, own_front: bool = True) -> NetworkView:
    """A network of the stacks shop and blog, which both have an app, and of the stack proxy."""
    stacks = {"shop": ("app", "web"), "blog": ("app",), "proxy": ("entry",)}
    return NetworkView(
        id=NetworkId("shared00"),
        name="shared",
        vni=0x100005,
        subnet="10.0.5.0/24",
        gateway="10.0.5.1",
        services=tuple(
            ServiceEndpoint(
                service_id=ServiceId(f"{stack}_{name}"),
                name=f"{stack}_{name}",
                stack=stack,
                aliases=("app.example.org", name) if name == "app" else (name,),
                vip=f"10.0.5.{10 * i + j}" if name != "entry" else "",
            )
            for i, (stack, names) in enumerate(stacks.items(), 1)
            for j, name in enumerate(names)
            if own_front or name != "app" or stack != "shop"
        ),
        tasks=(
            task("web.1", "10.0.5.101", 1, "shop_web"),
            task("blog.1", "10.0.5.102", 1, "blog_app"),
            task("entry.1", "10.0.5.103", 1, "proxy_entry"),
            task("shop.1", "10.0.5.104", 2, "shop_app"),
            task("plain", "10.0.5.105", 1),
        ),
    )


@pytest.mark.parametrize(
    ("client", "name", "addresses"),
    [
        ("10.0.5.101", "app", ("10.0.5.10",)),
        ("10.0.5.101", "app.shared", ("10.0.5.10",)),
        ("10.0.5.101", "app.example.org", ("10.0.5.10",)),
        ("10.0.5.101", "tasks.app", ("10.0.5.104",)),
        ("10.0.5.102", "app", ("10.0.5.20",)),
        ("10.0.5.102", "shop_app", ("10.0.5.10",)),
        ("10.0.5.102", "web", ("10.0.5.11",)),
        # Without a service of that name in their own stack, they get all.
        ("10.0.5.103", "app", ("10.0.5.10", "10.0.5.20")),
        ("10.0.5.105", "app", ("10.0.5.10", "10.0.5.20")),
        ("10.0.5.105", "tasks.app", ("10.0.5.102", "10.0.5.104")),
    ],
)
def test_a_task_gets_the_service_of_its_own_stack(
    client: str, name: str, addresses: tuple[str, ...]
) -> None:
    found = look_up(build_directory(view(shared())), "shared00", client, name.encode())
    assert found == Lookup(packed(*addresses), exists=True)


@pytest.mark.parametrize(
    ("name", "addresses"),
    [
        ("shop-web-1", ("10.0.5.11",)),
        ("rabbit", ("10.0.5.104",)),
        ("away", ()),
        ("mail.example.org", None),  # nobody else has it, so it is looked up outside
    ],
)
def test_names_of_containers_prefer_the_own_stack(name, addresses) -> None:
    network = shared()
    app, web, blog, entry = network.services
    services = (
        replace(app, hostname="away"),
        replace(web, container_names=("shop-web-1",), hostname="mail.example.org"),
        replace(blog, aliases=("shop-web-1", "away", "app")),
        entry,
    )
    tasks = tuple(
        replace(one, hostnames=("rabbit",)) if one.service_id.endswith("_app") else one
        for one in network.tasks
    )
    directory = build_directory(view(replace(network, services=services, tasks=tasks)))
    found = look_up(directory, "shared00", "10.0.5.101", name.encode())
    assert found.addresses == (addresses and packed(*addresses))


def test_a_service_of_the_own_stack_precedes_others_in_the_network_of_the_query() -> None:
    app = ServiceEndpoint(
        service_id=ServiceId("shop_app"),
        name="shop_app",
        stack="shop",
        aliases=("app",),
        vip="10.0.2.9",
    )
    web = task("web.1", "10.0.2.11", 1, "shop_web")
    other = ServiceEndpoint(
        service_id=ServiceId("shop_web"), name="shop_web", stack="shop", aliases=("web",)
    )
    own = replace(back(), services=(app, other), tasks=(web,))
    directory = build_directory(view(own, shared(own_front=False)))
    found = look_up(directory, "shared00", "10.0.5.101", b"app")
    assert found.addresses == packed("10.0.2.9")
    assert look_up(directory, "shared00", "10.0.5.102", b"app").addresses == packed("10.0.5.20")


@pytest.mark.parametrize(
    ("finds_itself", "other_name", "answer"),
    [
        ("never", "web.1.old", "10.0.1.2"),
        ("if alone", "web.1.old", "10.0.1.11"),
        ("if alone", "web.2.old", "10.0.1.2"),
        ("always", "web.2.old", "10.0.1.11"),
    ],
)
def test_a_task_finds_itself_under_its_services_name_as_the_leader_says(
    finds_itself, other_name: str, answer: str
) -> None:
    asking = task("new", "10.0.1.11", 1, "web")
    asking = replace(asking, task_id=TaskId("new"), name="web.1.new", finds_itself=finds_itself)
    other = replace(task("old", "10.0.1.12", 1, "web"), task_id=TaskId("old"), name=other_name)
    directory = build_directory(view(front(asking, other)))
    for name in (b"web", b"shop_web.shop_front"):
        assert texts(look_up(directory, "front000", "10.0.1.11", name)) == [answer]
        assert texts(look_up(directory, "front000", "10.0.1.12", name)) == ["10.0.1.2"]
    assert len(texts(look_up(directory, "front000", "10.0.1.11", b"tasks.web"))) == 2


def test_the_name_of_a_single_container_is_a_virtual_address_and_hides_no_service() -> None:
    web, *others = sorted(front().services, key=lambda service: not service.vip)
    web = replace(web, container_names=("shop-web-1", "rr"))
    network = replace(front(), services=(web, *others))
    directory = build_directory(replace(view(), networks=(network,)))
    assert look_up(directory, "front000", "10.0.1.31", b"shop-web-1").addresses == (WEB,)
    assert WEB not in look_up(directory, "front000", "10.0.1.31", b"rr").addresses
