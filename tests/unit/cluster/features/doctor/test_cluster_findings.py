"""Orders for nodes, and findings from the state and their responses."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.dispatcher.node_queries import Response
from cluster.features.doctor.findings.cluster import clock_offset_s, findings, orders_for
from cluster.model.cluster import ClusterSpec, EncryptionConfig
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import NodeDiagnosis, PeerReach
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import EngineDescription, IssuedCertificate, ManagerStatus, Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Destination, Offsite
from cluster.model.volumes.volume import VolumeBackup
from stack.engine_api.well_known import LOGIN_LABEL
from tests.support.growth import lines_of
from tests.unit.cluster.features.doctor.node_responses import NOW, A, B, node, response
from tools.support.builders import make_network, make_node, make_state
from tools.support.identities import cluster_object


def reach(index: int, *, small: bool = True, large: bool = True) -> PeerReach:
    return PeerReach(index=index, has_small=small, has_large=large)


def found(
    a: Response[NodeDiagnosis] | None,
    b: Response[NodeDiagnosis] | None,
    *items: Any,
    one: Node = A,
) -> list[tuple[str, str, str]]:
    responses = {NodeId(n): x for n, x in (("a", a), ("b", b)) if x is not None}
    state = make_state(cluster_object(), one, B, *items)
    return [(f.severity, f.check, f.node) for f in findings(state, responses, NOW)]


def test_each_node_gets_its_own_address_and_all_ready_peers() -> None:
    manager = replace(A, manager_status=ManagerStatus(raft_id=7, addr="192.0.2.1:2377"))
    orders = orders_for(make_state(cluster_object(), manager, B, node("c", 3, state="down")), "o1")
    assert {name: (one.own_index, one.own_address) for name, one in orders.items()} == {
        "a": (1, "192.0.2.1"),
        "b": (2, "192.0.2.2"),
        "c": (3, "192.0.2.3"),
    }
    for order in orders.values():
        assert [peer.node_id for peer in order.peers] == ["a", "b"]
        assert order.managers == ("192.0.2.1:2377",)
        assert order.id == "o1"


def test_a_lagging_manager_is_an_error() -> None:
    manager = replace(A, manager_status=ManagerStatus(raft_id=7, addr="192.0.2.1:2377"))
    state = make_state(cluster_object(), manager)
    lag = ManagerLag(raft_id=7, entries=3, size_bytes=2_700_000, seconds=14)
    [finding] = findings(state, {A.id: response()}, NOW, [lag, ManagerLag(raft_id=8)])
    assert (finding.severity, finding.check, finding.node) == ("error", "managers", "a")
    assert finding.text == "is 14 s behind the leader: 3 entries (2.7 MB) are missing"


def test_a_healthy_cluster_has_no_findings() -> None:
    assert found(response(reach(2)), response(reach(1))) == []


def test_closed_ports_and_small_mtus_are_found_between_nodes() -> None:
    closed = reach(2, small=False, large=False), reach(1, small=False, large=False)
    assert found(response(closed[0]), response(closed[1])) == [("error", "data port", "a")]
    assert found(response(reach(2)), response(reach(1, large=False))) == [("error", "mtu", "a")]
    assert found(response(reach(2)), response(reach(1), mtu=1350)) == [("warning", "mtu", "a")]
    assert found(response(), response()) == [("error", "data port", "a")]


def test_a_pair_that_loses_large_packets_is_told_what_its_path_carries() -> None:
    def remedy(largest: int) -> str:
        lossy = PeerReach(index=2, has_small=True, largest=largest)
        responses = {A.id: response(lossy), B.id: response(reach(1))}
        [finding] = findings(make_state(cluster_object(), A, B), responses, NOW)
        assert finding.text == "loses packets of 1450 bytes, which tasks may send, to or from b"
        return finding.remedy

    assert "ip link set DEVICE mtu 1400" in remedy(1350)
    assert "set the same MTU" in remedy(0)  # an earlier release does not measure


def test_nodes_of_different_address_families_are_named() -> None:
    moved = replace(A, status=replace(A.status, addr="2001:db8::1"))
    responses = {A.id: response(), B.id: response()}
    [finding] = findings(make_state(cluster_object(), moved, B), responses, NOW)
    assert finding.text == "uses IPv6 and b IPv4: their tasks cannot communicate"


def test_nodes_that_are_down_or_do_not_respond_are_errors() -> None:
    assert found(response(), None) == [("error", "nodes", "b")]
    away = node("a", 1, state="down")
    assert found(None, response(), one=away) == [("error", "nodes", "a")]


def finding_for_absent(node: Node, *others: Node, responds: bool = False) -> Any:
    state = make_state(cluster_object(), node, *others)
    responses = {other.id: response() for other in others}
    [finding] = findings(state, responses, NOW, (), {node.id: responds})
    return finding


@pytest.mark.parametrize(
    ("message", "remedy"),
    [
        ("heartbeat failure; its host does not respond", "start the host"),
        ("heartbeat failure; its host responds", "start stackd"),
        ("the node has shut down or left; its host does not respond", "start the host"),
        ("cannot reach the local Docker Engine", "start the Docker Engine"),
    ],
)
def test_the_fix_for_a_node_that_is_down_depends_on_the_reason(message: str, remedy: str) -> None:
    known = message.partition(";")[0]
    is_engine = "Engine" in message
    down = replace(A, status=replace(A.status, state="down", message=known, has_outage=is_engine))
    finding = finding_for_absent(down, responds="host responds" in message)
    assert (finding.severity, finding.text) == ("error", f"is down: {message}")
    assert remedy in finding.remedy


def test_a_manager_that_is_down_may_be_locked_and_counts_for_the_quorum() -> None:
    def manager(number: int, state: Any) -> Node:
        status = ManagerStatus(raft_id=number, addr=f"192.0.2.{number}:2377")
        return replace(node(f"m{number}", number, state=state), manager_status=status)

    spec = ClusterSpec(encryption_config=EncryptionConfig(auto_lock_managers=True))
    managers = manager(1, "ready"), manager(2, "ready"), manager(3, "down")
    state = make_state(replace(cluster_object(), spec=spec), *managers)
    responses = {one.id: response(reach(1), reach(2)) for one in managers[:2]}
    [finding] = findings(state, responses, NOW, (), {NodeId("m3"): True})
    assert "2 of 3 managers are up, 2 are needed" in finding.text
    assert "stack cluster unlock" in finding.remedy
    [finding] = findings(state, responses, NOW, [ManagerLag(raft_id=3)], {NodeId("m3"): False})
    assert "if it is lost: stack node add --replace m3 USER@HOST;" in finding.remedy
    assert "stack node demote m3, then stack node rm m3" in finding.remedy


def test_removing_the_old_entry_of_a_host_is_suggested() -> None:
    left = replace(A, status=replace(A.status, state="down", has_left=True))
    finding = finding_for_absent(left)
    assert (finding.severity, finding.remedy) == (
        "warning",
        "remove its entry: stack node rm a",
    )
    down = replace(A, status=replace(A.status, state="down", message="heartbeat failure"))
    again = replace(node("a2", 1), description=A.description)
    assert "remove the old entry: stack node rm a" in finding_for_absent(down, again).remedy


def test_a_host_that_is_off_is_not_taken_for_its_namesake_at_another_address() -> None:
    down = replace(A, status=replace(A.status, state="down"))
    remedy = finding_for_absent(down, replace(B, description=A.description)).remedy
    assert remedy.startswith("start the host or repair its network")
    assert remedy.endswith("if this host has joined again, remove the old entry: stack node rm a")


def test_a_lost_node_is_called_by_its_host_name_unless_another_has_it() -> None:
    lost = node("id1", 1, hostname="h1", state="down")
    assert finding_for_absent(lost).remedy.endswith("stack node rm h1")
    twin = node("id2", 2, hostname="h1")
    assert finding_for_absent(lost, twin).remedy.endswith("stack node rm id1")


def test_hanging_engines_and_full_disks_are_errors() -> None:
    said = response(reach(2))
    content = replace(said.content, engine_error="no response", full_disks={"/var/lib/docker": 5})
    assert found(replace(said, content=content), response(reach(1))) == [
        ("error", "engine", "a"),
        ("error", "disk", "a"),
    ]


def test_a_node_that_cannot_report_its_volumes_is_an_error() -> None:
    said = response(reach(2))
    content = replace(said.content, volumes_error="the request is too large")
    assert found(replace(said, content=content), response(reach(1))) == [("error", "volumes", "a")]


@pytest.mark.parametrize(("version", "is_named"), [("26.1.2", True), ("26.1.3", False)])
def test_engines_that_do_not_resolve_names_in_internal_networks_are_errors(
    version: str, *, is_named: bool
) -> None:
    engine = EngineDescription(engine_version=version)
    one = replace(A, description=replace(A.description, engine=engine))
    internal = make_network("back", is_internal=True)
    said = found(response(reach(2)), response(reach(1)), internal, one=one)
    assert [one for one in said if one[1] != "encryption"] == (
        [("error", "networks", "a")] if is_named else []
    )
    assert found(response(reach(2)), response(reach(1)), one=one) == [], "without such networks"


@pytest.mark.parametrize(("version", "is_named"), [("29.0.1", True), ("29.0.3", False)])
def test_engines_that_crash_are_errors(version: str, *, is_named: bool) -> None:
    engine = EngineDescription(engine_version=version)
    one = replace(A, description=replace(A.description, engine=engine))
    said = found(response(reach(2)), response(reach(1)), one=one)
    assert said == ([("error", "engine", "a")] if is_named else [])


def test_problems_reported_by_a_node_are_found() -> None:
    managers = {"192.0.2.1:2377": "", "192.0.2.9:2377": "no answer within 4 s"}
    said = response(reach(2), managers=managers, leftovers=("link v1",), problems={"host": "no"})
    assert found(said, response(reach(1))) == [
        ("error", "manager port", "a"),
        ("error", "networks", "a"),
        ("warning", "leftovers", "a"),
    ]
    taken = "port 80/tcp cannot be published on this node: Address already in use"
    said = response(reach(2), ports=(taken,))
    assert found(said, response(reach(1))) == [("error", "networks", "a")]
    without = replace(said, content=replace(said.content, network=None, managers={}))
    assert found(without, response(reach(1))) == [("error", "stack-netd", "a")]


def test_known_firewall_problems_are_found_and_unknown_ones_ignored() -> None:
    said = response(
        reach(2), firewall=("open", "missing", "closed", "strict", "of a later release")
    )
    assert found(said, response(reach(1))) == [("warning", "firewall", "a")] * 4


@pytest.mark.parametrize(
    ("offset_s", "expected"),
    [
        (0.9, []),
        (-5.0, [("warning", "clock", "a")]),
        (60.0, [("error", "clock", "a")]),
    ],
)
def test_differing_clocks_are_found(offset_s: float, expected: list[tuple[str, str, str]]) -> None:
    ahead = response(reach(2), offset_s=offset_s)
    measured_s, doubt_s = clock_offset_s(ahead)
    assert measured_s == pytest.approx(offset_s)
    assert doubt_s == pytest.approx(0.1)
    assert found(ahead, response(reach(1))) == expected


def test_expired_certificates_are_found() -> None:
    day_ns = 24 * 3600 * SECOND_NS

    def with_certificate(left_ns: int) -> Node:
        issued = IssuedCertificate(digest="0", not_after=Timestamp(NOW + left_ns))
        return replace(A, certificates=(issued,))

    healthy = response(reach(2)), response(reach(1))
    assert found(*healthy, one=with_certificate(80 * day_ns)) == []
    assert found(*healthy, one=with_certificate(day_ns)) == [("warning", "certificates", "a")]
    assert found(*healthy, one=with_certificate(-1)) == [("error", "certificates", "a")]


def test_a_manager_that_is_down_is_not_taken_for_a_closed_port() -> None:
    status = ManagerStatus(raft_id=7, addr="192.0.2.3:2377")
    manager = replace(node("c", 3, state="down"), manager_status=status)
    a, b = (response(reach(peer), managers={status.addr: "timed out"}) for peer in (2, 1))
    assert found(a, b, manager) == [("error", "nodes", "c")]


def test_the_doctor_tries_every_pair_of_a_small_cluster_and_grows_evenly_beyond() -> None:
    def examine(count: int) -> int:
        nodes = [node(f"n{index}", index) for index in range(1, count + 1)]
        lost = [make_node(f"lost{index}", state="down") for index in range(count)]
        state = make_state(cluster_object(), *nodes, *lost)
        orders, responses = orders_for(state, "o1"), {}
        for one in nodes:
            closed = (reach(peer.index, small=False, large=False) for peer in orders[one.id].peers)
            responses[one.id] = response(*closed)
        return sum(one.check == "data port" for one in findings(state, responses, NOW))

    assert examine(33) == 33 * 32 // 2
    assert lines_of(lambda: examine(120)) < 3.1 * lines_of(lambda: examine(40))


@pytest.mark.parametrize(
    ("roles", "promoted"), [("mw", []), ("mwww", ["h1 h2"]), ("mmw", ["h2"]), ("mmmw", [])]
)
def test_three_nodes_should_have_three_managers(roles: str, promoted: list[str]) -> None:
    nodes = (
        make_node(f"h{number}", role="manager" if role == "m" else "worker")
        for number, role in enumerate(roles)
    )
    remedies = [one.remedy for one in findings(make_state(*nodes), None, NOW)]
    assert remedies == [f"stack node promote {names}" for names in promoted]


def test_backups_that_would_outlive_the_state_get_a_note() -> None:
    def notes(second: Node, offsite: Offsite | None = None) -> list[tuple[str, str]]:
        cluster = replace(cluster_object(), offsite=offsite)
        state = make_state(cluster, make_node("h1", role="manager"), second)
        problems = (one for one in findings(state, None, NOW) if one.check == "quorum")
        return [(one.severity, one.remedy.rpartition(": ")[2]) for one in problems]

    keeper = replace(make_node("h2"), backups=(VolumeBackup(volume="data", id="1"),))
    added = replace(keeper, spec=replace(keeper.spec, labels={LOGIN_LABEL: "root@h2"}))
    offsite = Offsite(destination=Destination(url="s3:bucket"), key="key", line=NOW, keep={})
    assert notes(keeper) == [("note", "stack node promote h2")]
    assert notes(added) == [("note", "stack node add --managers 1 root@h2")]
    assert notes(keeper, replace(offsite, is_paused=True))
    assert not notes(keeper, offsite)
    assert not notes(make_node("h2"))
    assert not notes(replace(keeper, spec=replace(keeper.spec, role="manager")))


def test_the_doctor_does_not_advise_promoting_a_node_that_is_down() -> None:
    nodes = make_node("h1", role="manager"), make_node("h2"), make_node("h3", state="down")
    [found] = (one for one in findings(make_state(*nodes), None, NOW) if one.check == "quorum")
    assert found.remedy.startswith("bring back or replace the nodes")


@pytest.mark.parametrize(
    ("addresses", "severities"),
    [
        (("11.0.0.1", "10.0.0.2"), ["warning"]),
        (("2a00::1", "2a00::2"), ["warning"]),
        (("11.0.0.1",), []),
        (("10.0.0.1", "100.64.0.2", "fd00::1", ""), ["note"]),
    ],
)
def test_plain_networks_between_nodes_are_found(addresses, severities) -> None:
    nodes = (make_node(f"h{number}", addr=one) for number, one in enumerate(addresses))
    found = findings(make_state(*nodes, make_network("front")), None, NOW)
    assert [one.severity for one in found] == severities
    assert all(one.check == "encryption" and one.text.endswith(": front") for one in found)
