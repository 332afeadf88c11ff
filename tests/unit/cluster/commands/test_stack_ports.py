"""Published ports of a stack that move between its services in one deployment."""

import pytest
from msgspec.structs import replace

from cluster.allocator.allocate import Allocator
from cluster.commands.deployments.stacks import WantedService
from cluster.commands.services import remove_service
from cluster.errors import InvalidArgument
from cluster.model.ids import ServiceId
from cluster.model.services.service import GlobalMode, Service, ServiceMode, ServiceSpec
from cluster.model.units import Timestamp
from cluster.store.change import Updated
from tests.unit.cluster.commands.stack_steps import Cluster, publishing
from tools.support.builders import make_network, make_service

A, B = "shop_a", "shop_b"


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster()
    ingress = make_network("ingress", subnet="10.255.0.0/16", is_ingress=True)
    cluster(lambda tx: tx.create(ingress))
    return cluster


def made(*specs: ServiceSpec) -> list[WantedService]:
    return [WantedService(spec=spec) for spec in specs]


def changed(cluster: Cluster, *specs: ServiceSpec) -> None:
    cluster.deploy(*(cluster.again(spec.name, spec) for spec in specs))


def ports(cluster: Cluster) -> dict[str, list[int]]:
    return {
        one.spec.name: [port.published_port for port in one.endpoint.ports]
        for one in cluster.state.services
    }


@pytest.mark.parametrize("names", [(A, B), (B, A)])
@pytest.mark.parametrize("mode", ["ingress", "host"])
def test_a_port_moves_to_another_service_and_back(
    cluster: Cluster, names: tuple[str, str], mode: str
) -> None:
    former, later = names
    cluster.deploy(*made(publishing(former, 8080, mode=mode), publishing(later)))
    changed(cluster, *(publishing(name, *[8080][: name == later]) for name in (A, B)))
    assert ports(cluster) == {former: [], later: [8080]}
    changed(cluster, *(publishing(name, *[8080][: name == former]) for name in (A, B)))
    assert ports(cluster) == {former: [8080], later: []}
    cluster.roll_back()
    assert ports(cluster) == {former: [], later: [8080]}
    cluster.roll_back(1)
    assert ports(cluster) == {former: [8080], later: []}


def test_services_exchange_ports(cluster: Cluster) -> None:
    cluster.deploy(*made(publishing(A, 8080), publishing(B, 8081)))
    changed(cluster, publishing(A, 8081), publishing(B, 8080))
    assert ports(cluster) == {A: [8081], B: [8080]}
    cluster.roll_back()
    assert ports(cluster) == {A: [8080], B: [8081]}


def test_a_new_service_gets_the_port_that_another_releases(cluster: Cluster) -> None:
    cluster.deploy(*made(publishing(B, 8080)))
    new = made(publishing(A, 8080))
    cluster.deploy(*new, cluster.again(B, publishing(B)))
    assert ports(cluster) == {A: [8080], B: []}
    cluster.roll_back()
    assert ports(cluster) == {B: [8080]}


def test_a_rollback_over_a_renamed_service_moves_its_port(cluster: Cluster) -> None:
    cluster.deploy(*made(publishing(A, 8080)))
    cluster.deploy(*made(publishing("shop_z")))
    cluster(remove_service, A)
    changed(cluster, publishing("shop_z", 8080))
    cluster.roll_back(1)
    assert ports(cluster) == {A: [8080]}
    assert cluster.numbers() == [1, 2, 3, 4, 5], "nothing was forgotten, though all services went"
    cluster.roll_back(4)
    assert ports(cluster) == {"shop_z": [8080]}


def test_a_renamed_service_keeps_its_port_if_the_old_one_is_removed_in_the_same_step(
    cluster: Cluster,
) -> None:
    cluster.deploy(*made(publishing(A, 8080)))
    renamed = made(publishing("shop_z", 8080))
    said = f"^service shop_z: port '8080' is already in use by service '{A}'"
    with pytest.raises(InvalidArgument, match=said):
        cluster.deploy(*renamed)
    cluster.deploy(*renamed, giving_way=(cluster.service(A).id,))
    assert ports(cluster) == {"shop_z": [8080]}
    assert cluster.numbers() == [1, 2]
    cluster.roll_back()
    assert ports(cluster) == {A: [8080]}


def renamed(cluster: Cluster, old: str, new: str) -> None:
    cluster.deploy(*made(publishing(old, 8080)))
    cluster.deploy(*made(publishing(new, 8080, 8081)), outgoing=(old,))


@pytest.mark.parametrize(("old", "new"), [(A, B), (B, A)])
def test_a_renamed_service_waits_for_its_port_until_the_old_one_is_removed(
    cluster: Cluster, old: str, new: str
) -> None:
    renamed(cluster, old, new)
    changed(cluster, publishing(new, 8080, 8081, image="i:2"))
    assert ports(cluster) == {old: [8080], new: [8081]}
    cluster(remove_service, old)
    assert ports(cluster) == {new: [8080, 8081]}
    cluster.deploy()  # as `stack deploy --prune` ends
    cluster.roll_back()
    assert ports(cluster) == {old: [8080]}, "the revisions with both are passed over"
    cluster.roll_back(2)
    assert ports(cluster) == {old: [8080], new: [8081]}


def test_a_waiting_service_gets_the_port_that_the_old_one_gives_up(cluster: Cluster) -> None:
    renamed(cluster, A, B)
    changed(cluster, publishing(A))
    key = f"service {cluster.service(B).id}"
    assert key in Allocator().keys_of(Updated(cluster.service(A)), cluster.state)
    (given,) = Allocator().reconcile(cluster.state, key, Timestamp(0), lambda: "x").update
    assert isinstance(given, Service)
    assert [port.published_port for port in given.endpoint.ports] == [8080, 8081]


def test_no_service_waits_for_a_port_of_another_stack_or_of_one_that_stays(
    cluster: Cluster,
) -> None:
    renamed(cluster, A, B)
    cluster(lambda tx: tx.create(make_service("other")))
    with pytest.raises(InvalidArgument, match="service other: its label says"):
        cluster.deploy(outgoing=("other",))
    with pytest.raises(InvalidArgument, match="port '8080' is already in use"):
        cluster.deploy(*made(publishing("shop_z", 8080)))


def test_only_unchanged_services_of_the_stack_can_be_removed_in_the_same_step(
    cluster: Cluster,
) -> None:
    cluster.deploy(*made(publishing(A, 8080)))
    cluster(lambda tx: tx.create(make_service("other")))
    with pytest.raises(InvalidArgument, match="service other: its label says"):
        cluster.deploy(giving_way=(ServiceId("other"),))
    found = cluster.service(A).id
    with pytest.raises(InvalidArgument, match="the request both updates and removes it"):
        cluster.deploy(cluster.again(A, publishing(A)), giving_way=(found,))


def test_a_change_of_mode_keeps_the_revisions_of_a_stack_with_one_service(cluster: Cluster) -> None:
    everywhere = ServiceMode(global_=GlobalMode())
    cluster.deploy(*made(publishing(A, 8080)))
    cluster.deploy(*made(publishing("shop_z")))
    cluster(remove_service, A)
    cluster.deploy(*made(replace(publishing(A, 8080), mode=everywhere)))
    cluster(remove_service, "shop_z")
    cluster.roll_back(1)
    assert cluster.service(A).spec.mode_name == "replicated"
    assert ports(cluster) == {A: [8080]}
    assert cluster.numbers()[0] == 1


def test_an_unchanged_service_keeps_its_port(cluster: Cluster) -> None:
    cluster.deploy(*made(publishing(A), publishing(B, 8080)))
    for services in ([cluster.again(A, publishing(A, 8080))], made(publishing("shop_c", 8080))):
        with pytest.raises(InvalidArgument, match=f"'8080' is already in use by service '{B}'"):
            cluster.deploy(*services)
    again = cluster.again(B, publishing(B, 8080, image="i:2"))
    with pytest.raises(InvalidArgument, match=f"'8080' is already in use by service '{B}'"):
        cluster.deploy(cluster.again(A, publishing(A, 8080)), again)


def test_two_services_cannot_take_the_same_released_port(cluster: Cluster) -> None:
    cluster.deploy(*made(publishing(A), publishing(B, 8080)))
    said = f"^service shop_c: port '8080' is already in use by service '{A}'"
    with pytest.raises(InvalidArgument, match=said):
        cluster.deploy(
            cluster.again(A, publishing(A, 8080)),
            *made(publishing("shop_c", 8080)),
            cluster.again(B, publishing(B)),
        )


def test_an_automatically_chosen_port_stays_while_others_are_released(cluster: Cluster) -> None:
    cluster.deploy(*made(publishing(B, 0, 8080)))
    assert ports(cluster) == {B: [30000, 8080]}
    cluster.deploy(*made(publishing(A, 0, 8080)), cluster.again(B, publishing(B, 0)))
    assert ports(cluster) == {A: [30001, 8080], B: [30000]}
