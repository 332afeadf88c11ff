import pytest
from msgspec.structs import replace

from cluster.allocator.subnets import FIRST_VNI, LAST_VNI
from cluster.commands.networks import create_network, remove_network
from cluster.commands.services import create_service
from cluster.errors import AlreadyExists, FailedPrecondition, InvalidArgument, Unimplemented
from cluster.model.ids import NetworkId
from cluster.model.networks.network import MTU_OPTION, Ipam, IpamConfig, NetworkSpec
from cluster.model.services.service import NetworkAttachmentConfig, ServiceSpec, TaskSpec
from tests.compat.memory_node import counting_ids
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.commands.transactions import spec

ID = NetworkId("n" * 25)


def _create(store: MemoryStore, network: NetworkSpec, network_id: NetworkId = ID) -> None:
    store.commit(lambda tx: create_network(tx, network, network_id))


def test_a_network_name_is_unique_in_any_case() -> None:
    store = MemoryStore()
    _create(store, NetworkSpec(name="front", labels={}, options={"encrypted": ""}))
    stored = store.view().network(ID)
    assert stored is not None
    assert stored.spec.labels is None
    with pytest.raises(AlreadyExists, match="network with name Front already exists"):
        _create(store, NetworkSpec(name="Front"), NetworkId("other"))


@pytest.mark.parametrize("name", ["bridge", "host", "none", "HOST"])
def test_names_of_predefined_networks_are_taken(name: str) -> None:
    with pytest.raises(AlreadyExists, match=f"network with name {name} already exists"):
        _create(MemoryStore(), NetworkSpec(name=name))


@pytest.mark.parametrize(
    ("network", "message"),
    [
        (NetworkSpec(name="a", driver="macvlan"), "Driver: 'macvlan'"),
        (NetworkSpec(name="a", driver="nosuch"), "Driver: 'nosuch'"),
        (NetworkSpec(name="a", ipam=Ipam(driver="infoblox")), "IPAM.Driver: 'infoblox'"),
    ],
)
def test_other_kinds_of_networks_are_rejected(network: NetworkSpec, message: str) -> None:
    with pytest.raises(Unimplemented, match=message):
        _create(MemoryStore(), network)


@pytest.mark.parametrize(
    ("config", "message"),
    [
        (IpamConfig(subnet="foo"), r"IPAM.Config\[0\].Subnet: invalid subnet"),
        (IpamConfig(gateway="10.0.0.1"), "Subnet: required"),
        (IpamConfig(subnet="10.0.0.0/24", gateway="10.0.1.1"), "10.0.1.1 is not in the subnet"),
        (IpamConfig(subnet="10.0.0.0/24", gateway="x"), "Gateway: 'x'"),
        (IpamConfig(subnet="10.0.0.0/24", ip_range="10.0.0.0/16"), "IPRange: 10.0.0.0/16 is not"),
        (IpamConfig(subnet="10.0.0.0/24", ip_range="x"), "IPRange: 'x'"),
        (IpamConfig(auxiliary_addresses={"a": "10.0.0.9"}), "Subnet: required"),
        (
            IpamConfig(subnet="10.0.0.0/24", auxiliary_addresses={"router": "router.example"}),
            r"AuxiliaryAddresses\[router\]: 'router.example'",
        ),
        (
            IpamConfig(subnet="10.0.0.0/24", auxiliary_addresses={"router": "10.0.1.9"}),
            r"AuxiliaryAddresses\[router\]: 10.0.1.9 is not in the subnet",
        ),
    ],
)
def test_invalid_address_ranges_are_rejected(config: IpamConfig, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        _create(MemoryStore(), NetworkSpec(name="a", ipam=Ipam(config=(config,))))


def test_valid_address_ranges_are_accepted() -> None:
    config = IpamConfig(subnet="10.0.0.0/24", gateway="10.0.0.1", ip_range="10.0.0.128/25")
    store = MemoryStore()
    _create(
        store, NetworkSpec(name="a", ipam=Ipam(config=(config, IpamConfig(subnet="fd00::/64"))))
    )
    assert len(store.view().networks) == 1


@pytest.mark.parametrize("text", ["", "big", "-1", "67", "65536", "9" * 30])
def test_an_invalid_mtu_is_rejected(text: str) -> None:
    with pytest.raises(InvalidArgument, match=r"Options\[com.docker.network.driver.mtu\]"):
        _create(MemoryStore(), NetworkSpec(name="a", options={MTU_OPTION: text}))


@pytest.mark.parametrize("text", ["68", "1450", "65535"])
def test_a_valid_mtu_is_accepted(text: str) -> None:
    _create(MemoryStore(), NetworkSpec(name="a", options={MTU_OPTION: text}))


def test_a_service_cannot_join_the_ingress_network_by_name() -> None:
    store = MemoryStore()
    _create(store, NetworkSpec(name="ingress", ingress=True))
    networks = (NetworkAttachmentConfig(target="ingress"),)
    wanted = spec("web", task_template=replace(spec("web").task_template, networks=networks))
    with pytest.raises(InvalidArgument, match="ingress is the ingress network"):
        store.commit(lambda tx: create_service(tx, wanted, counting_ids()))


@pytest.mark.parametrize("name", ["", "a b", "/x"])
def test_an_invalid_network_name_is_rejected(name: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid network name"):
        _create(MemoryStore(), NetworkSpec(name=name))


def test_there_is_only_one_ingress_network() -> None:
    store = MemoryStore()
    _create(store, NetworkSpec(name="ingress", ingress=True))
    with pytest.raises(AlreadyExists, match=r"\) is already present"):
        _create(store, NetworkSpec(name="ingress2", ingress=True), NetworkId("other"))


def test_networks_get_unused_subnets_of_the_pool() -> None:
    store = MemoryStore()
    own = Ipam(config=(IpamConfig(subnet="10.199.1.0/25"),))
    _create(store, NetworkSpec(name="own", ipam=own), NetworkId("own"))
    for name in ("a", "b"):
        _create(store, NetworkSpec(name=name), NetworkId(name))
    given = {n.spec.name: n.allocation for n in store.view().networks if n.allocation}
    assert {name: (a.subnet, a.gateway) for name, a in given.items()} == {
        "own": ("10.199.1.0/25", "10.199.1.1"),
        "a": ("10.199.0.0/24", "10.199.0.1"),
        "b": ("10.199.2.0/24", "10.199.2.1"),
    }
    numbers = {a.vni for a in given.values()}
    assert len(numbers) == 3
    assert all(FIRST_VNI <= number <= LAST_VNI for number in numbers)


def test_a_new_network_gets_an_unused_vni() -> None:
    def number_of(store: MemoryStore, network_id: str) -> int:
        found = store.view().network(NetworkId(network_id))
        assert found is not None
        assert found.allocation is not None
        return found.allocation.vni

    def store_with(*ids: str) -> MemoryStore:
        store = MemoryStore()
        for network_id in ids:
            _create(store, NetworkSpec(name=network_id), NetworkId(network_id))
        return store

    first, second = (number_of(store_with(i), i) for i in ("first", "second"))
    assert first != second
    store = store_with("first")
    network = store.view().network(NetworkId("first"))
    assert network is not None
    assert network.allocation is not None
    store.put(replace(network, allocation=replace(network.allocation, vni=second)))
    _create(store, NetworkSpec(name="second"), NetworkId("second"))
    assert number_of(store, "second") == second + 1


def test_a_subnet_that_overlaps_another_one_is_rejected() -> None:
    store = MemoryStore()
    _create(store, NetworkSpec(name="a"), NetworkId("a"))
    own = Ipam(config=(IpamConfig(subnet="10.199.0.128/25"),))
    with pytest.raises(FailedPrecondition, match=r"10\.199\.0\.128/25 overlaps 10\.199\.0\.0/24"):
        _create(store, NetworkSpec(name="b", ipam=own), NetworkId("b"))
    assert len(store.view().networks) == 1


def test_a_network_in_use_cannot_be_removed() -> None:
    store = MemoryStore()
    _create(store, NetworkSpec(name="front"))
    template = TaskSpec(
        container_spec=spec().task_template.container_spec,
        networks=(NetworkAttachmentConfig(target="front"),),
    )
    wanted = ServiceSpec(name="web", task_template=template)
    service = store.commit(lambda tx: create_service(tx, wanted, counting_ids()))
    with pytest.raises(
        FailedPrecondition, match=f"network {ID} is in use by service {service.service_id}"
    ):
        store.commit(lambda tx: remove_network(tx, "front"))
