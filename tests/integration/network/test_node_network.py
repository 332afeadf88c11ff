"""The data plane of one node in namespaces of its own, without an engine or other nodes."""

import ctypes
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from types import FrameType
from typing import Any

import msgspec
import pytest

from cluster.errors import NotFound
from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.networks.network_view import (
    NetworkView,
    NodeView,
    PeerNode,
    TaskEndpoint,
)
from cluster.network.device_names import (
    NAMESPACE_PREFIX,
    TABLE,
    TUNNEL,
    UPLINK_HOST,
    UPLINK_INSIDE,
    namespace_name,
)
from cluster.network.host_routes import read_host_routes
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import KernelChanges, Netlink
from cluster.network.node_network import NodeNetwork
from cluster.network.overlay_plan import plan_ingress, plan_overlay, plan_tunnel
from cluster.network.stored_state import StoredState
from tests.integration.network.lone_node import (
    EMPTY,
    ENDPOINT,
    FRONT,
    LIBC,
    PLACE,
    WITH_FRONT,
    in_own_world,
    ingress,
)


def spaces() -> set[str]:
    return namespaces.names(NAMESPACE_PREFIX)


def test_without_stored_state_nothing_is_removed(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        draining = namespace_name("draining")
        front = namespace_name(FRONT.id)
        for name in (draining, front):
            namespaces.create(name)
        network.plane.verify(thoroughly=True)  # no state has arrived yet
        assert spaces() == {draining, front}
        assert not network.plane.orphans()
        assert network.set_view(WITH_FRONT) == {}
        network.plane.verify(
            thoroughly=True
        )  # the engine may have containers that are not known here
        assert spaces() == {draining, front}
        kept = msgspec.structs.replace(PLACE, network_id="draining", sandbox="s")
        network.adopt(StoredState(engine_networks={"e": "draining"}, endpoints={ENDPOINT: kept}))
        network.plane.verify(thoroughly=True)
        assert spaces() == {draining, front}
        network.remove_endpoint(ENDPOINT)
        network.plane.verify(thoroughly=True)
        assert spaces() == {front}

    in_own_world(tmp_path, act)


def test_links_of_containers_known_only_to_the_engine_are_kept(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        network.set_view(WITH_FRONT)
        network.adopt(StoredState(engine_networks={"e": FRONT.id}, endpoints={}))
        network.add_endpoint(ENDPOINT, PLACE)
        network.join(ENDPOINT, "sandbox")
        network.close()
        (tmp_path / "network.json").unlink()
        anew = NodeNetwork(tmp_path)
        try:
            assert anew.set_view(WITH_FRONT) == {}
            anew.plane.verify(thoroughly=True)
            with pytest.raises(NotFound, match="try again"):
                anew.engine_network("e")
            joined = msgspec.structs.replace(PLACE, sandbox="sandbox")
            anew.adopt(StoredState(engine_networks={"e": FRONT.id}, endpoints={ENDPOINT: joined}))
            anew.plane.verify(thoroughly=True)
            assert anew.engine_network("e") == FRONT.id
            (place,) = anew.plane.status()["networks"][0]["endpoints"]
            assert place["joined"]
            assert place["link"]
        finally:
            anew.close()

    in_own_world(tmp_path, act)


def test_an_unknown_network_is_read_from_the_engine(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        network.adopt(StoredState(engine_networks={}, endpoints={}))
        assert not network.state.is_partial
        with pytest.raises(NotFound, match="it is being read from the engine"):
            network.engine_network("e")
        assert network.state.is_partial

    in_own_world(tmp_path, act)


def test_a_new_ingress_network_replaces_the_old_one(
    tmp_path: Path,
) -> None:
    def act(network: NodeNetwork) -> None:
        for network_id, vni in (("ingress1", 7), ("ingress2", 8)):
            view = msgspec.structs.replace(EMPTY, ingress=ingress(network_id, vni))
            assert network.set_view(view) == {}
            assert network.plane.verify(thoroughly=True) == {}
            assert network.plane.is_reconciled
            name = namespace_name(network_id)
            assert spaces() == {name}
            inside = ("nsenter", f"--net=/run/netns/{name}")
            assert UPLINK_INSIDE in said(*inside, "ip", "link")
            assert "8080" in said(*inside, "nft", "list", "table", "ip", TABLE)
            assert UPLINK_HOST in said("ip", "link")
            assert "8080" in said("nft", "list", "table", "ip", TABLE)

    in_own_world(tmp_path, act)


def test_every_member_drops_tunnel_packets_from_other_hosts(tmp_path: Path) -> None:
    def has_rules() -> bool:
        return f"table inet {TABLE}" in said("nft", "list", "tables")

    def act(network: NodeNetwork) -> None:
        assert network.set_view(EMPTY) == {}  # a member without networks
        assert has_rules()
        subprocess.run(["nft", "flush", "ruleset"], check=True, timeout=60)
        network.plane.verify(thoroughly=False)
        assert has_rules()
        network.close()
        anew = NodeNetwork(tmp_path)
        try:
            anew.plane.reconcile()
            assert has_rules()
        finally:
            anew.close()
        left = NodeNetwork(tmp_path)  # again a new one, which has made no rules itself
        try:
            assert left.set_view(NodeView(own_index=0, own_address="")) == {}
            assert not has_rules()
        finally:
            left.close()

    in_own_world(tmp_path, act)


def test_changes_by_other_programs_are_reverted(tmp_path: Path) -> None:
    place = namespace_name(FRONT.id)
    inside = ("nsenter", f"--net=/run/netns/{place}", "ip")

    def act(network: NodeNetwork) -> None:
        network.set_view(WITH_FRONT)
        network.plane.verify(thoroughly=True)  # sees what was just made
        changes = KernelChanges(place)
        for breaking, sign, shown in (
            (("route", "del", "unreachable", FRONT.subnet), FRONT.subnet, ("route",)),
            (("addr", "del", f"{FRONT.gateway}/32", "dev", "lo"), FRONT.gateway, ("addr",)),
            (("link", "del", TUNNEL), TUNNEL, ("link",)),
        ):
            assert not changes.poll()
            network.plane.verify(thoroughly=True)
            assert not changes.poll()
            subprocess.run([*inside, *breaking], check=True, timeout=60)
            assert sign not in said(*inside, *shown)
            network.plane.verify(thoroughly=True)
            assert sign in said(*inside, *shown)
            assert changes.poll()
            network.plane.verify(thoroughly=True)
        changes.close()

    in_own_world(tmp_path, act)


def planned_by(act: Callable[[], object]) -> set[str]:
    """Return the networks for which a call computes what the kernel must hold."""
    found = set()

    def note(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code is plan_overlay.__code__:
            found.add(frame.f_locals["network"].id)

    sys.setprofile(note)
    try:
        act()
    finally:
        sys.setprofile(None)
    return found


def test_only_changed_networks_are_applied(tmp_path: Path) -> None:
    back = msgspec.structs.replace(
        FRONT, id=NetworkId("back0000"), vni=2, subnet="10.0.2.0/24", gateway="10.0.2.1"
    )
    task = TaskEndpoint(task_id=TaskId("t1"), name="t", address="10.0.2.7", node_index=2)
    busy_back = msgspec.structs.replace(back, tasks=(task,))
    peers = (PeerNode(index=2, address="127.0.0.2", node_id=NodeId("n2")),)

    def act(network: NodeNetwork) -> None:
        def change(*networks: NetworkView, **others: Any) -> set[str]:
            view = msgspec.structs.replace(EMPTY, networks=networks, **others)
            copied = msgspec.json.decode(msgspec.json.encode(view), type=NodeView)
            return planned_by(lambda: network.set_view(copied))

        assert change(FRONT, back) == {FRONT.id, back.id}
        assert change(FRONT, busy_back, revision=2) == {back.id}
        assert change(FRONT, busy_back, nodes=peers) == {FRONT.id, back.id}
        assert not planned_by(lambda: network.plane.verify(thoroughly=False))
        assert not change(FRONT, nodes=peers)
        assert change(FRONT, back, nodes=peers) == {back.id}
        entry = ingress("ingress0", 3)
        assert change(FRONT, back, nodes=peers, ingress=entry) == {entry.network.id}
        assert change(FRONT, busy_back, nodes=peers, ingress=entry) == {back.id}
        assert not planned_by(network.publish)

    in_own_world(tmp_path, act)


@pytest.mark.parametrize("peer", ["127.0.0.2", "fd00::2"])
def test_what_is_applied_is_read_back(tmp_path: Path, peer: str) -> None:
    entry = ingress("ingress0", 3)
    alone = NodeView(own_index=1, own_address="::1" if ":" in peer else "127.0.0.1", ingress=entry)
    peers = (PeerNode(index=2, address=peer, node_id=NodeId("n2")),)

    def act(network: NodeNetwork) -> None:
        for view in (msgspec.structs.replace(alone, nodes=peers), alone):
            assert not network.set_view(view)
            with closing(Netlink(namespace_name(entry.network.id))) as inside:
                assert inside.read() == plan_ingress(entry, view)
                mtu = 1500 - (70 if ":" in peer else 50)  # however much more the link carries
                assert inside.tunnel() == plan_tunnel(entry.network, view, mtu)

    in_own_world(tmp_path, act)


def said(*command: str) -> str:
    return subprocess.run(command, check=True, timeout=60, stdout=subprocess.PIPE, text=True).stdout


def test_many_networks_need_few_open_files(tmp_path: Path) -> None:
    def descriptors() -> int:
        return len(list(Path("/proc/self/fd").iterdir()))

    def act(network: NodeNetwork) -> None:
        before, count = descriptors(), 8
        networks = tuple(
            msgspec.structs.replace(
                FRONT,
                id=NetworkId(f"many{i:04}"),
                vni=100 + i,
                subnet=f"10.9.{i}.0/24",
                gateway=f"10.9.{i}.1",
            )
            for i in range(count)
        )
        assert network.set_view(msgspec.structs.replace(EMPTY, networks=networks)) == {}
        assert descriptors() - before <= 4 * count  # links, rules, connections, changes
        network.set_view(EMPTY)
        assert descriptors() == before

    in_own_world(tmp_path, act)


class HeapInfo(ctypes.Structure):
    """`struct mallinfo2` of glibc."""

    _fields_ = [("numbers", ctypes.c_size_t * 10)]


def allocated_bytes() -> int:
    LIBC.mallinfo2.restype = HeapInfo
    numbers = LIBC.mallinfo2().numbers
    return numbers[4] + numbers[7]  # in mappings of their own, and on the heap


def test_a_verification_frees_the_caches_of_libnftables(tmp_path: Path) -> None:
    def act(network: NodeNetwork) -> None:
        foreign = ";".join(f"add table ip foreign{number}" for number in range(20))
        subprocess.run(["nft", foreign], check=True, timeout=60)
        before = allocated_bytes()
        network.set_view(msgspec.structs.replace(WITH_FRONT, ingress=ingress("ingress0", 2)))
        for thoroughly in (True, False):
            assert network.plane.verify(thoroughly=thoroughly) == {}
            assert allocated_bytes() - before < 4 << 20  # the caches take more than 10 MiB

    in_own_world(tmp_path, act)


def test_the_private_routes_of_all_tables_are_read(tmp_path: Path) -> None:
    def act(_: NodeNetwork) -> None:
        for command in (
            "link add eth1 type veth peer docker0",
            "link set eth1 up",
            "link set docker0 up",
            "address add 10.0.0.2/24 dev eth1",
            "address add 172.17.0.1/16 dev docker0",
            "route add default via 10.0.0.1",
            "route add 0.0.0.0/1 via 10.0.0.1",
            "route add 10.8.0.0/16 via 10.0.0.1 table 52",
            "route add blackhole 10.0.0.0/8",
        ):
            subprocess.run(["ip", *command.split()], check=True, timeout=60)
        assert read_host_routes() == ("10.8.0.0/16", "10.0.0.0/24")

    in_own_world(tmp_path, act)
