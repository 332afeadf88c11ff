"""Removed networks of a stack, which a rollback creates again."""

import pytest
from msgspec.structs import replace

from cluster.allocator.subnets import restored
from cluster.commands.deployments.stacks import WantedService
from cluster.commands.networks import create_network, remove_network
from cluster.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound
from cluster.model.ids import NetworkId
from cluster.model.networks.network import Ipam, IpamConfig, Network, NetworkAllocation, NetworkSpec
from cluster.model.services.service import NetworkAttachmentConfig
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.commands.stack_steps import LABELS, Cluster, service
from tools.support.builders import make_network, make_node


def named(subnet: str) -> Ipam:
    return Ipam(config=(IpamConfig(subnet=subnet),))


def allocation(cluster: Cluster, name: str) -> NetworkAllocation:
    network = cluster.state.network_by_name(name)
    assert network is not None
    assert network.allocation is not None
    return network.allocation


def without_network(ipam: Ipam | None = None) -> Cluster:
    """Return a stack whose first revision had a network that is gone."""
    cluster = Cluster()
    spec = NetworkSpec(name="shop_net", driver="overlay", labels=LABELS, ipam=ipam)
    web = service("shop_web")
    joined = (NetworkAttachmentConfig(target="shop_net"),)
    template = replace(web.task_template, networks=joined)
    cluster.deploy(WantedService(spec=replace(web, task_template=template)), networks=(spec,))
    cluster.deploy(cluster.again("shop_web", web))
    cluster(remove_network, "shop_net")
    return cluster


def test_a_network_gets_its_former_subnet_if_that_is_unused() -> None:
    cluster = without_network()
    [former] = cluster.state.revisions_of("shop")[0].networks
    cluster.roll_back(1)
    again = cluster.state.network(former.id)
    assert again is not None
    assert (again.spec, again.allocation) == (former.spec, former.allocation)


def test_a_network_gets_another_subnet_if_its_own_is_in_use() -> None:
    cluster = without_network()
    [former] = cluster.state.revisions_of("shop")[0].networks
    cluster(create_network, NetworkSpec(name="other", driver="overlay"), NetworkId("other"))
    assert former.allocation is not None
    assert allocation(cluster, "other").subnet == former.allocation.subnet
    cluster.roll_back(1)
    again, other = allocation(cluster, "shop_net"), allocation(cluster, "other")
    assert (again.subnet, again.gateway, again.ip_range) == (
        "10.199.1.0/24",
        "10.199.1.1",
        again.subnet,
    )
    assert again.vni != other.vni
    assert cluster.service("shop_web").spec.task_template.networks[0].target == former.id


def test_a_subnet_chosen_by_the_user_is_not_replaced() -> None:
    cluster = without_network(named("10.7.0.0/24"))
    other = NetworkSpec(name="other", driver="overlay", ipam=named("10.7.0.0/16"))
    cluster(create_network, other, NetworkId("other"))
    message = "network shop_net cannot be recreated: its subnet 10.7.0.0/24 overlaps that of "
    with pytest.raises(FailedPrecondition, match=message + "network other: remove that network"):
        cluster.roll_back(1)
    cluster(remove_network, "other")
    cluster.roll_back(1)
    assert allocation(cluster, "shop_net").subnet == "10.7.0.0/24"


def with_new_network(*, labels: dict[str, str]) -> Cluster:
    """Return a stack whose former network was removed, and made again under another ID."""
    cluster = without_network()
    spec = NetworkSpec(name="shop_net", driver="overlay", labels=labels)
    cluster(create_network, spec, NetworkId("anew"))
    return cluster


def targets(cluster: Cluster) -> list[str]:
    return [one.target for one in cluster.service("shop_web").spec.task_template.networks]


def test_services_join_the_current_network_of_the_same_name() -> None:
    cluster = with_new_network(labels=LABELS)
    cluster.roll_back(1)
    assert targets(cluster) == ["anew"]
    assert [one.id for one in cluster.state.networks] == ["anew"]
    newest = cluster.state.revisions_of("shop")[-1]
    assert [one.id for one in newest.networks] == ["anew"]
    cluster.roll_back(2)
    assert targets(cluster) == []
    cluster.roll_back(newest.number)
    assert targets(cluster) == ["anew"]


def test_a_fixed_address_of_a_former_subnet_is_rejected() -> None:
    cluster = Cluster()
    web = service("shop_web")
    label = '{"networks":{"shop_net":{"ipv4_address":"10.199.0.9"}}}'
    web = replace(web, labels={**LABELS, EXTENSION_LABEL: label})
    joined = (NetworkAttachmentConfig(target="shop_net"),)
    template = replace(web.task_template, networks=joined)
    spec = NetworkSpec(name="shop_net", driver="overlay", labels=LABELS)
    with_net = WantedService(spec=replace(web, task_template=template))
    cluster.deploy(with_net, networks=(spec,))
    cluster.deploy(cluster.again("shop_web", service("shop_web")))
    cluster(remove_network, "shop_net")
    other = replace(spec, ipam=named("10.8.0.0/24"))
    cluster(create_network, other, NetworkId("anew"))
    with pytest.raises(InvalidArgument, match=r"10\.199\.0\.9 is not in 10\.8\.0\.0"):
        cluster.roll_back(1)


def test_a_network_of_the_same_name_outside_of_the_stack_is_not_used() -> None:
    cluster = with_new_network(labels={})
    with pytest.raises(AlreadyExists, match="shop_net"):
        cluster.roll_back(1)


def test_a_rollback_to_a_removed_external_network_is_refused() -> None:
    cluster = Cluster()
    cluster(create_network, NetworkSpec(name="front", driver="overlay"), NetworkId("others"))
    web = service("shop_web")
    joined = (NetworkAttachmentConfig(target="front"),)
    template = replace(web.task_template, networks=joined)
    cluster.deploy(WantedService(spec=replace(web, task_template=template)))
    cluster.deploy(cluster.again("shop_web", service("shop_web")))
    cluster(remove_network, "front")
    before = cluster.state
    with pytest.raises(NotFound, match=r"service shop_web: network others not found.*deploy the"):
        cluster.roll_back(1)
    assert cluster.state is before


def test_a_network_gets_another_vni_if_its_own_is_in_use() -> None:
    cluster = without_network()
    [former] = cluster.state.revisions_of("shop")[0].networks
    assert former.allocation is not None
    other = make_network("other", subnet="10.9.0.0/24", vni=former.allocation.vni)
    cluster(lambda tx: tx.create(other))
    cluster.roll_back(1)
    again = allocation(cluster, "shop_net")
    assert again.vni != former.allocation.vni
    assert again == replace(former.allocation, vni=again.vni)


def test_a_network_gets_another_subnet_if_a_node_has_an_address_in_it() -> None:
    cluster = without_network()
    cluster(lambda tx: tx.create(make_node("n1", addr="10.199.0.9")))
    cluster.roll_back(1)
    assert allocation(cluster, "shop_net").subnet == "10.199.1.0/24"


def test_a_network_that_never_had_a_subnet_is_left_to_the_allocator() -> None:
    network: Network = make_network("net")
    assert restored(Cluster().state, network) == network
