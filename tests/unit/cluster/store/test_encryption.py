import pytest
from msgspec.structs import replace

from cluster.allocator.ports import with_ports
from cluster.allocator.subnets import restored
from cluster.api.payloads.swarm import with_defaults
from cluster.ca.wireguard_key import new_node_key
from cluster.commands.cluster import check_encryption_port, the_cluster, update_cluster
from cluster.commands.networks import create_network
from cluster.errors import FailedPrecondition, InvalidArgument
from cluster.model.cluster import ClusterSpec
from cluster.model.ids import NetworkId
from cluster.model.networks.encryption import ENCRYPTED_VNI, WireGuardInfo
from cluster.model.networks.network import Network, NetworkSpec
from cluster.model.nodes.node import NETWORK_PLUGIN, EngineDescription, Node, NodeDescription
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.store.encryption import encryption_warnings, refuse_tunnel_ports, with_own_key
from stack.engine_api.well_known import ENCRYPT_LABEL, ENCRYPTION_PORT_LABEL
from tests.support.memory_store import MemoryStore
from tools.support.builders import make_network, make_node, make_service, make_state
from tools.support.identities import cluster_object

ALL = {ENCRYPT_LABEL: "true"}
KEY = new_node_key("a").public_key
SECRET = make_network("secret", subnet="10.0.0.0/24", vni=0x100000 | ENCRYPTED_VNI)


def set_labels(store: MemoryStore, labels: dict[str, str]) -> MemoryStore:
    spec, version = (
        with_defaults(ClusterSpec(labels=labels)),
        the_cluster(store.view()).meta.version,
    )
    store.commit(lambda tx: update_cluster(tx, spec, version))
    return store


def cluster_with(labels: dict[str, str]) -> MemoryStore:
    return set_labels(MemoryStore(cluster_object()), labels)


def created(store: MemoryStore, spec: NetworkSpec) -> Network:
    store.commit(lambda tx: create_network(tx, spec, NetworkId(spec.name)))
    network = store.view().network(NetworkId(spec.name))
    assert network is not None
    return network


def node_with(name: str, wireguard: WireGuardInfo | None) -> Node:
    engine = EngineDescription(plugins=(NETWORK_PLUGIN,))
    description = NodeDescription(hostname=name, engine=engine, wireguard=wireguard)
    return replace(make_node(name), description=description)


@pytest.mark.parametrize("labels", [{}, {ENCRYPT_LABEL: "false"}, ALL])
@pytest.mark.parametrize("options", [{}, {"encrypted": ""}, {"encrypted": "false"}])
def test_the_option_with_any_value_or_the_clusters_default_encrypts(
    labels: dict[str, str], options: dict[str, str]
) -> None:
    network = created(cluster_with(labels), NetworkSpec(name="n", options=options))
    assert network.is_encrypted == bool(options or labels == ALL)


def test_a_restored_network_stays_encrypted_when_another_has_its_vni() -> None:
    other = replace(make_network("other", subnet="10.1.0.0/24"), allocation=SECRET.allocation)
    other = replace(other, allocation=replace(other.allocation, subnet="10.1.0.0/24"))
    again = restored(make_state(other), SECRET)
    assert again.allocation != SECRET.allocation
    assert again.is_encrypted


def test_a_plain_network_is_restored_encrypted_in_a_cluster_that_encrypts_all() -> None:
    plain = make_network("plain", subnet="10.0.0.0/24")
    assert restored(cluster_with({}).view(), plain) == plain
    assert restored(cluster_with(ALL).view(), plain).is_encrypted


def test_an_update_that_leaves_the_labels_out_keeps_them() -> None:
    labels = {**ALL, ENCRYPTION_PORT_LABEL: "5000"}
    store = set_labels(cluster_with(labels), {"a": "b"})
    assert the_cluster(store.view()).spec.labels == {**labels, "a": "b"}


@pytest.mark.parametrize("port", ["", "x", "80", "4789", "65536", "9" * 5000])
def test_an_invalid_port_is_refused(port: str) -> None:
    with pytest.raises(InvalidArgument, match="give a UDP port from 1024 to 65535 other than 4789"):
        cluster_with({ENCRYPTION_PORT_LABEL: port})


def test_the_port_cannot_be_published_once_it_is_named_or_used() -> None:
    udp = PortConfig(protocol="udp", published_port=4788, target_port=1)
    refuse_tunnel_ports(cluster_with({}).view(), [udp])
    refuse_tunnel_ports(make_state(SECRET), [replace(udp, protocol="tcp")])
    for state in (make_state(SECRET), cluster_with({ENCRYPTION_PORT_LABEL: "4788"}).view()):
        with pytest.raises(FailedPrecondition, match="4788/udp is that of encrypted networks"):
            refuse_tunnel_ports(state, [udp])


@pytest.mark.parametrize("mode", ["ingress", "host"])
def test_a_changed_data_port_cannot_be_published(mode: str) -> None:
    state = make_state(replace(cluster_object(), data_port=7789))
    udp = PortConfig(protocol="udp", published_port=7789, target_port=1, publish_mode=mode)
    refuse_tunnel_ports(state, [replace(udp, published_port=4789)])
    refuse_tunnel_ports(state, [udp], [udp])
    with pytest.raises(FailedPrecondition, match="7789/udp is that of plain networks"):
        refuse_tunnel_ports(state, [udp])


def test_a_chosen_port_is_no_tunnels_and_wireguard_does_not_move_to_it() -> None:
    store = MemoryStore(replace(cluster_object(), data_port=30000))
    set_labels(store, {ENCRYPTION_PORT_LABEL: "30001"})
    created(store, NetworkSpec(name="ingress", ingress=True))
    service, ports = make_service("dns"), (PortConfig(protocol="udp", target_port=53),)
    spec = replace(service.spec, endpoint_spec=EndpointSpec(ports=ports))
    service = with_ports(store.view(), replace(service, spec=spec))
    assert service.endpoint.ports[0].published_port == 30002
    store.put(service)
    with pytest.raises(FailedPrecondition, match="30002/udp is published by service dns"):
        set_labels(store, {ENCRYPTION_PORT_LABEL: "30002"})


def test_a_cluster_cannot_encrypt_all_on_its_data_port() -> None:
    check_encryption_port(ClusterSpec(), 4788)
    with pytest.raises(InvalidArgument, match="other than 4788"):
        check_encryption_port(ClusterSpec(labels=ALL), 4788)


def test_nodes_that_cannot_encrypt_are_named_with_the_reason() -> None:
    state = make_state(
        node_with("good", WireGuardInfo(public_key=KEY, implementation="kernel")),
        node_with("bare", WireGuardInfo(public_key=KEY)),
        *(node_with(f"keyless{number}", None) for number in range(5)),
    )
    bare, keyless, *_ = warnings = list(encryption_warnings([SECRET], state))
    assert len(warnings) == 4
    assert keyless.startswith("node keyless0 (and 2 more) cannot join the encrypted network secret")
    assert "neither the kernel module wireguard nor the program wireguard-go" in bare
    assert not list(encryption_warnings([make_network("plain", subnet="10.0.0.0/24")], state))


@pytest.mark.parametrize("key", [KEY, KEY[:-2] + "\n=", "x\nremove=true", "ä"])
@pytest.mark.parametrize("owned", ["public_key", "next_public_key"])
@pytest.mark.parametrize("claimed", ["public_key", "next_public_key"])
def test_a_key_that_is_another_nodes_or_invalid_is_dropped(
    key: str, owned: str, claimed: str
) -> None:
    owner, thief = node_with("a", WireGuardInfo(**{owned: KEY})), node_with("b", None)
    state = make_state(owner, thief)
    claim = NodeDescription(wireguard=WireGuardInfo(**{claimed: key}))
    assert with_own_key(claim, thief, state).wireguard is None
    assert (with_own_key(claim, owner, state) == claim) == (key == KEY)
