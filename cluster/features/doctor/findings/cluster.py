"""Decides what nodes check for `stack cluster doctor`, and finds problems in their reports; pure.

It adds the problems that show in the cluster's state. `leader.queries` sends the orders. All nodes
run their checks at the same time, because they answer each other's packets.
`connections` judges these probes, and defines neighbours and the ring.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher import node_status
from cluster.dispatcher.network_endpoints import mtu_of
from cluster.dispatcher.network_views import tunnel_ports
from cluster.dispatcher.node_queries import Response
from cluster.features.doctor.findings import exposure
from cluster.features.doctor.findings.connections import (
    SLOW_REMEDY,
    path_findings,
    ring_of,
    volume_port_findings,
)
from cluster.features.doctor.findings.disks import aside_findings, disk_findings
from cluster.features.doctor.findings.fronts import front_findings
from cluster.features.doctor.findings.owners import with_stacks
from cluster.features.doctor.findings.releases import UPGRADE_OR_REMOVE, release_findings
from cluster.features.doctor.findings.rollbacks import rollback_findings
from cluster.features.doctor.findings.services import (
    database_findings,
    limit_findings,
    service_findings,
)
from cluster.features.doctor.findings.storage import storage_findings
from cluster.features.doctor.findings.subnets import subnet_findings
from cluster.features.doctor.findings.tokens import token_findings
from cluster.features.doctor.findings.unsteady import (
    bad_path_findings,
    netd_restart_findings,
    silence_findings,
)
from cluster.locality.old_copies import is_old_copy
from cluster.locality.restored import way_to_reports
from cluster.locality.takeover import login_of
from cluster.model.ids import NodeId
from cluster.model.images.pull_registry import DISTRUST, DISTRUST_REMEDY
from cluster.model.messages.diagnosis import (
    LEFTOVER,
    DiagnosisOrder,
    Finding,
    NodeDiagnosis,
    Severity,
    finding,
)
from cluster.model.networks.address_family import family_of
from cluster.model.networks.network_view import PeerNode, neighbours
from cluster.model.nodes.certificate_expiry import RENEW
from cluster.model.nodes.engine_version import (
    CRASH,
    CRASH_REMEDY,
    crashes_with_plugins,
    keeps_internal_names,
    maps_own_address,
)
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.raft.quorum import majority
from cluster.store.reached_release import member_refusal
from cluster.store.state import ClusterState

TIMEOUT_S: Final = 30.0
"""Nodes with a silent peer take five seconds; busy ones more."""

_CAUSES: Final = ("nodes", "managers", "engine", "disk")
"""These checks are shown first, as their findings explain others."""

SKEW_WARNING_S: Final = 1.0
SKEW_ERROR_S: Final = 30.0
_SAFE_MANAGERS: Final = 3  # the fewest that survive the loss of one
RENEWAL_OVERDUE: Final = 1 / 6
"""A certificate is overdue when less than this part of its lifetime is left: 15 of 90 days.

Nodes renew much earlier.
"""

FIREWALLS: Final = {
    "open": (
        "forwards packets from its local network, also to unpublished ports of containers",
        "iptables -P FORWARD DROP; on a router, net.ipv4.ip_forward=1 in /etc/sysctl.d",
    ),
    "missing": (
        "forwards packets from its local network, as its engine has no iptables rules",
        (
            "if a firewall has removed them: iptables -P FORWARD DROP, and restart the Docker"
            " Engine; otherwise drop the packets yourself, and set net.ipv4.ip_forward=1 in"
            " /etc/sysctl.d"
        ),
    ),
    "closed": (
        "drops packets in iptables that its engine accepts in nftables: ports may not respond",
        "iptables -P FORWARD ACCEPT, or restart the host",
    ),
    "flushed": (
        "has lost its engine's iptables rules, as when firewalld starts: ports do not respond",
        "restart the Docker Engine there",
    ),
    "fallback": (
        (
            "has lost its engine's iptables rules, as when a firewall is reloaded: running"
            " containers keep their way out, but ports in mode host and new containers may fail"
        ),
        "restart the Docker Engine there",
    ),
    "strict": (
        "runs firewalld, which drops packets to published ports",
        "StrictForwardPorts=no in /etc/firewalld/firewalld.conf, then firewall-cmd --reload",
    ),
}
"""The finding and the remedy for each firewall problem that a node may report."""

Responses = Mapping[NodeId, Response[NodeDiagnosis]]


def orders_for(state: ClusterState, order_id: str) -> dict[NodeId, DiagnosisOrder]:
    """Return what each node is to check; it probes those of its neighbours that are ready."""
    ring = ring_of(state)
    ready = {
        node.network_index: PeerNode(
            index=node.network_index, address=node.status.addr, node_id=node.id
        )
        for node in state.nodes
        if node.status.state == "ready"
    }

    def peers_of(node: Node) -> tuple[PeerNode, ...]:
        indexes = sorted(neighbours(ring, node.network_index))
        return tuple(ready[index] for index in indexes if index in ready)

    addresses = {node.id: node.address for node in state.nodes}

    def volume_peers_of(node: Node) -> tuple[str, ...]:
        others = {addresses[peer.node_id] for peer in peers_of(node)} - {node.address}
        return tuple(sorted(one for one in others if family_of(one) == family_of(node.address)))

    plain_networks = (network for network in state.networks if not network.is_encrypted)
    common = DiagnosisOrder(
        id=order_id,
        managers=tuple(sorted(n.manager_status.addr for n in state.nodes if n.manager_status)),
        data_port=tunnel_ports(state)[0],
        mtu=max(map(mtu_of, plain_networks), default=0),
    )
    ports = exposure.open_ports(state)
    has_encryption = any(network.is_encrypted for network in state.networks)
    return {
        node.id: replace(
            common,
            peers=peers_of(node),
            volume_peers=volume_peers_of(node),
            has_encryption=has_encryption and node.encrypts,
            own_index=node.network_index,
            own_address=node.status.addr,
            ports=tuple(ports[node.id]),
        )
        for node in state.nodes
    }


def findings(
    state: ClusterState,
    responses: Responses | None,
    now: Timestamp,
    lagging: Sequence[ManagerLag] = (),
    hosts: Mapping[NodeId, bool] = {},
    further: Sequence[Finding] = (),
) -> tuple[Finding, ...]:
    """Return all problems: likely causes first, then errors, warnings and notes.

    Args:
        state: the cluster's.
        responses: the reports that arrived in time; None if the nodes were not asked.
        now: the leader's time.
        lagging: managers that lag behind the leader.
        hosts: for nodes that are down, whether their hosts respond.
        further: what features have found.
    """
    found: list[Finding] = [*_lagging_managers(state, lagging), *further]
    for node in state.nodes:
        if node.status.state == "ready" or node.status.has_left:
            found += _of_node(node, responses, state, now)
        else:
            found += _absence(node, state, now, responds=hosts.get(node.id))
    responses = responses or {}
    found += release_findings(state)
    found += _crashing_engines(state)
    found += _few_managers(state)
    found += _backups_without_state(state)
    found += service_findings(state, now)
    found += front_findings(state)
    found += database_findings(state)
    found += rollback_findings(state)
    found += storage_findings(state)
    found += subnet_findings(state)
    found += token_findings(state, now)
    found += limit_findings(state, responses)
    found += exposure.encryption_findings(state)
    bypassed = {
        node_id: response.content.network.bypassed
        for node_id, response in responses.items()
        if response.content.network is not None
    }
    found += exposure.firewall_findings(state, bypassed)
    # The probes of plain and encrypted networks, and the nodes' own, may give the same finding.
    found += dict.fromkeys((*path_findings(state, responses), *bad_path_findings(state)))
    found += silence_findings(state, now)
    found += volume_port_findings(state, responses)
    return tuple(sorted(with_stacks(state, found), key=_rank))


def clock_offset_s(response: Response[NodeDiagnosis]) -> tuple[float, float]:
    """Return how far a node's clock is ahead of the leader's, and the error of that measurement.

    Both directions are assumed to take equally long, as in NTP (RFC 5905, section 8).
    """
    diagnosis = response.content
    there = diagnosis.asked_at - response.sent_at
    back = diagnosis.answered_at - response.received_at
    return (there + back) / 2 / SECOND_NS, max(0, there - back) / 2 / SECOND_NS


def _rank(problem: Finding) -> tuple[bool, int, int, str, str, str]:
    """Return the key that sorts likely causes first, and otherwise the most severe problems."""
    is_cause = problem.check in _CAUSES and problem.severity != "note"
    cause = _CAUSES.index(problem.check) if is_cause else len(_CAUSES)
    severity = ("error", "warning", "note").index(problem.severity)
    return problem.code != "nodes.down", cause, severity, problem.check, problem.node, problem.text


def _lagging_managers(state: ClusterState, lagging: Sequence[ManagerLag]) -> Iterator[Finding]:
    by_raft_id = {n.manager_status.raft_id: n for n in state.nodes if n.manager_status}
    for lag in lagging:
        node = by_raft_id.get(lag.raft_id)
        if node is not None and node.status.state != "down":  # that has a finding of its own
            remedy = "check its disk and network; stop no other manager until it has caught up"
            yield finding("error", "managers.lag", node, f"is {lag}", remedy)


def _typed_name(node: Node, state: ClusterState) -> str:
    """Return a node's host name for a command; its ID if that is ambiguous or no plain word."""
    name = node.hostname
    is_taken = (name != node.id and name in state.nodes) or state.nodes.count("name", name) > 1
    return name if re.fullmatch(r"[A-Za-z0-9][\w.-]*", name) and not is_taken else node.id


def _of_node(
    node: Node, responses: Responses | None, state: ClusterState, now: Timestamp
) -> Iterator[Finding]:
    if node.status.has_left and node.is_unreported:
        text = "was a member before the restore, and may have data of volumes"
        yield finding("warning", "nodes.unreported", node, text, way_to_reports(state, [node]))
        return
    if node.status.has_left:
        remedy = f"remove its entry: stack node rm {_typed_name(node, state)}"
        yield finding("warning", "nodes.left", node, "has left the cluster", remedy)
        return
    yield from _certificate(node, state, now)
    response = responses.get(node.id) if responses else None
    yield from disk_findings(node, response.content if response else None)
    if response is not None:
        yield from _of_ready_node(node, response, state)
        kept = tuple(one for one in node.volumes or () if not is_old_copy(state, one, node))
        sizes = response.content.asides
        yield from aside_findings(replace(node, volumes=kept), _typed_name(node, state), sizes, now)
    elif responses is not None:
        text = "did not respond in time: it is slow or hangs, and was not tested"
        yield finding("error", "nodes.slow", node, text, _if_slow("stackd"))


def _if_slow(unit: str) -> str:
    """Return the remedy for a program that runs and has not responded."""
    return f"{SLOW_REMEDY}; if that does not help, see 'journalctl -u {unit}' there"


def _of_ready_node(
    node: Node, response: Response[NodeDiagnosis], state: ClusterState
) -> Iterator[Finding]:
    if node.status.message and node.manager_status is None:
        remedy = f"stack node promote {quote(node.shown_name)}"
        yield finding("warning", "nodes.unpromoted", node, node.status.message, remedy)
    diagnosis = response.content
    yield from _engine(node, diagnosis)
    voters = state.nodes.find("manager", "")  # those that are down have a finding of their own
    managers = {one.manager_status.addr: one for one in voters if one.manager_status}
    for addr, error in sorted(diagnosis.managers.items()):
        manager = managers.get(addr)
        if error and (manager is None or manager.status.state != "down"):
            peer = manager.shown_name if manager is not None else addr
            text = f"cannot connect to the manager at {addr}: {error}"
            remedy = f"open TCP {addr.rpartition(':')[2]} from this node to the manager"
            found = finding("error", "manager_port.closed", node, text, remedy)
            yield found.about(nodes=[peer], key=addr)
    if diagnosis.is_registry_distrusted:
        # Many clusters push no images, and the containerd store has its own rule for loopback.
        yield finding("note", "engine.registry", node, DISTRUST, DISTRUST_REMEDY)
    if diagnosis.reboot_reason:
        text = f"needs a reboot: {diagnosis.reboot_reason}"
        remedy = f"stack node reboot {_typed_name(node, state)}"
        yield finding("note", "reboot.due", node, text, remedy)
    yield from _clock(node, response)
    yield from _internal_names(node, state)
    yield from _mapped_addresses(node, state)
    yield from _networks(node, diagnosis)


def _networks(node: Node, diagnosis: NodeDiagnosis) -> Iterator[Finding]:
    """Yield what a node's stack-netd has found, or that it has not answered."""
    if diagnosis.network is None and diagnosis.engine_error:
        return  # stack-netd waits for the engine
    if diagnosis.network is None and diagnosis.is_netd_running:
        text = f"its networks were not tested: {diagnosis.error}"
        yield finding("error", "stack-netd.slow", node, text, _if_slow("stack-netd"))
        return
    if diagnosis.network is None:
        text = f"gets no tasks with networks: {diagnosis.error}"
        remedy = "start stack-netd, then the Docker Engine, then stackd"
        yield finding("error", "stack-netd.absent", node, text, remedy)
        return
    yield from netd_restart_findings(node, diagnosis.network)
    for problem in diagnosis.network.firewall:
        if problem in FIREWALLS:  # a later release may report others
            yield finding("warning", "firewall.rules", node, *FIREWALLS[problem]).about(key=problem)
    for leftover in diagnosis.network.leftovers:
        text = f"{LEFTOVER}: {leftover}"
        remedy = "stack-netd removes it within two minutes; if not, check its log"
        yield finding("warning", "leftovers.unused", node, text, remedy).about(key=leftover)
    for where, problem in sorted(diagnosis.network.problems.items()):
        text = f"network {where} is not set up correctly: {problem}"
        found = finding("error", "networks.broken", node, text, "check the log of stack-netd")
        yield found.about(key=where)
    for problem in diagnosis.network.ports:  # it contains the remedy
        yield finding("error", "networks.port", node, problem, "").about(key=problem)


def _absence(
    node: Node, state: ClusterState, now: Timestamp, *, responds: bool | None
) -> Iterator[Finding]:
    """Say why a node is not ready, and what to do about it.

    Args:
        node: the node.
        state: the cluster's.
        now: the leader's time.
        responds: whether its host responds, None if unknown.
    """
    yield from _certificate(node, state, now)
    message = node.status.message or node_status.DOWN_MESSAGE
    named = (
        one for one in state.nodes.each("name", node.hostname) if one.hostname == node.hostname
    )
    namesakes = [one for one in named if one.status.state == "ready"]
    old_entry = f"if this host has joined again, remove the old entry: stack node rm {node.id}"
    host = ""
    if node.status.state != "down":
        remedy = "wait a few seconds"
    elif any(other.address == node.address for other in namesakes):
        remedy = old_entry
    elif node.description and member_refusal(state, node, node.stackd_version):
        remedy = f"its release is too old: {UPGRADE_OR_REMOVE}"
    elif node.status.has_outage:
        remedy = (
            "start the Docker Engine there; 'journalctl -u docker' says why it stopped; if it runs,"
            " check the node's load"
        )
    elif responds:
        host = "; its host responds"
        remedy = (
            "start stackd there ('journalctl -u stackd' says why it stopped); if it runs, "
            "'docker -H unix:///run/stackyard/stackd.sock info' there says why it cannot connect"
        )
        is_locking = state.cluster and state.cluster.spec.encryption_config.auto_lock_managers
        if node.manager_status is not None and is_locking:
            remedy = f"if it is locked: 'stack cluster unlock' there; otherwise {remedy}"
    else:
        host = "; its host does not respond" if responds is not None else ""
        name = _typed_name(node, state)
        demote = f"stack node demote {name}, then " if node.manager_status is not None else ""
        removal = f"{demote}stack node rm {name}"
        remedy = "start the host or repair its network; if it is lost"
        if node.is_unreported:
            remedy += f", with the data of its volumes: {removal}"
        else:
            remedy += f": stack node add --replace {name} USER@HOST; without a new host: {removal}"
    if namesakes and node.status.state == "down" and remedy != old_entry:
        # Some providers give all servers one name, so the namesake may be another host.
        remedy += f"; {old_entry}"
    text = f"is {node.status.state}: {message}{host}"
    if node.manager_status is not None:
        managers = state.nodes.find("manager", "")
        up = sum(other.is_reporting for other in managers)
        text += f"; {up} of {len(managers)} managers are up, {majority(len(managers))} are needed"
    yield finding("error", "nodes.down", node, text, remedy)


def _engine(node: Node, diagnosis: NodeDiagnosis) -> Iterator[Finding]:
    if diagnosis.is_engine_slow:
        text = f"{diagnosis.engine_error}: it is slow or hangs, and was not tested"
        yield finding("error", "engine.slow", node, text, _if_slow("docker"))
    elif diagnosis.engine_error:
        remedy = "see 'journalctl -u docker' there, and restart the Docker Engine"
        yield finding("error", "engine.failing", node, diagnosis.engine_error, remedy)
    elif diagnosis.volumes_error:
        text = f"cannot report its volumes, so they get no backups: {diagnosis.volumes_error}"
        remedy = "see 'docker volume ls' there, and remove the volumes that nobody needs"
        yield finding("error", "volumes.unlisted", node, text, remedy)


def _few_managers(state: ClusterState) -> Iterator[Finding]:
    members = [node for node in state.nodes if not node.status.has_left]
    workers = [node for node in members if node.spec.role != "manager"]
    ready = sorted((node for node in workers if node.is_reporting), key=lambda n: n.shown_name)
    managers = len(members) - len(workers)
    missing = _SAFE_MANAGERS - managers
    if managers == 0 or missing <= 0 or len(members) < _SAFE_MANAGERS:
        return
    text = f"the cluster does not survive the loss of a manager: it has only {managers}"
    if len(ready) >= missing:
        names = " ".join(_typed_name(node, state) for node in ready[:missing])
        remedy = f"stack node promote {names}"
    else:
        remedy = "bring back or replace the nodes that are down, then run the doctor again"
    yield finding("warning", "quorum.few-managers", None, text, remedy)


def _backups_without_state(state: ClusterState) -> Iterator[Finding]:
    """Note that the worker of two nodes keeps backups which no manager would be left to restore.

    Larger clusters get the warning of `_few_managers`.
    """
    members = [node for node in state.nodes if not node.status.has_left]
    managers = [node for node in members if node.spec.role == "manager"]
    keepers = [node for node in members if node.spec.role != "manager" and node.backups]
    offsite = state.cluster.offsite if state.cluster is not None else None
    is_saved = offsite is not None and not offsite.is_paused
    if len(members) >= _SAFE_MANAGERS or not managers or not keepers or is_saved:
        return
    [manager] = managers
    [keeper] = keepers
    text = (
        f"the backups on {keeper.shown_name} would outlive the cluster's state: only"
        f" {manager.shown_name} has the services, secrets and pushed images"
    )
    promotion = f"stack node promote {_typed_name(keeper, state)}"
    if login := login_of(keeper):
        promotion = f"stack node add --managers 1 {quote(login)}"
    remedy = (
        "add a small third manager, or off-site backups; or, so that either node can take over but"
        f" neither decides alone: {promotion}"
    )
    yield finding("note", "quorum.lone-state", None, text, remedy)


def _crashing_engines(state: ClusterState) -> Iterator[Finding]:
    """Name the nodes whose engine has a known crash; for one that is down, it may be the cause."""
    for node in state.nodes:
        if crashes_with_plugins(node.engine_version) and not node.status.has_left:
            text = f"has Docker Engine {node.engine_version}, which {CRASH}"
            yield finding("error", "engine.release", node, text, CRASH_REMEDY)


def _clock(node: Node, response: Response[NodeDiagnosis]) -> Iterator[Finding]:
    offset_s, error_s = clock_offset_s(response)
    least_s = abs(offset_s) - error_s
    if least_s < SKEW_WARNING_S:
        return
    severity: Severity = "error" if least_s >= SKEW_ERROR_S else "warning"
    relation = "ahead of" if offset_s > 0 else "behind"
    text = f"its clock is {abs(offset_s):.1f} s {relation} the cluster's"
    remedy = "synchronize the clocks of all nodes with NTP"
    yield finding(severity, "clock.skew", node, text, remedy)


def _internal_names(node: Node, state: ClusterState) -> Iterator[Finding]:
    version = node.engine_version
    internal = sorted(n.spec.name for n in state.networks if n.spec.internal)
    if internal and keeps_internal_names(version):
        text = f"has Docker Engine {version}: tasks only in {internal[0]} cannot resolve names"
        remedy = "install Docker Engine 26.1.3 or newer, or add a non-internal network to them"
        yield finding("error", "networks.internal-names", node, text, remedy)


def _mapped_addresses(node: Node, state: ClusterState) -> Iterator[Finding]:
    version = node.engine_version
    if maps_own_address(version) and any(task.networks for task in state.tasks_of_node(node.id)):
        text = (
            f"has Docker Engine {version}, which writes a container's own address to /etc/hosts in"
            " the form ::ffff:10.0.1.5, so `hostname -i` prints that"
        )
        remedy = "if a start script needs the plain address, install Docker Engine 29.1 or newer"
        yield finding("note", "engine.mapped-address", node, text, remedy)


def _certificate(node: Node, state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    cluster = state.cluster
    if cluster is None or not node.certificates:
        return
    left_ns = node.certificates[0].not_after - now
    remedy = f"find the reason in the node's log; once it has expired, {RENEW}"
    if left_ns <= 0:
        yield finding("error", "certificates.end", node, "its certificate has expired", RENEW)
    elif left_ns < cluster.node_cert_expiry_ns * RENEWAL_OVERDUE:
        hours = left_ns / SECOND_NS / 3600
        text = f"its certificate expires in {hours:.1f} hours and should have been renewed"
        yield finding("warning", "certificates.end", node, text, remedy)
