"""Names the bad paths that nodes have reported by themselves, and the nodes that were silent; pure.

Alerts see these findings at once. Only a restart of ``stack-netd`` takes a query of the nodes.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.network_views import tunnel_ports
from cluster.model.messages.diagnosis import Finding, NetworkDiagnosis, finding
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState
from cluster.store.unsteady_nodes import (
    FLAPPING,
    SILENCE_MINUTES,
    bad_pairs,
    is_flapping,
    recent_silences,
)

_STALL_REMEDY: Final = "check the host's load and swapping, and ask its provider if it was paused"
_SILENCE_REMEDY: Final = "check the host's network, and 'journalctl -u stackd' there"
_RESTART_REMEDY: Final = "see 'journalctl -u stack-netd' there, and check the host's memory"


def bad_path_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the paths that lose packets; a dead one has the words of the doctor's own probe."""
    plain_port, encrypted_port = tunnel_ports(state)
    for pair in bad_pairs(state):
        port = encrypted_port if pair.is_encrypted else plain_port
        if pair.is_lossy:
            remedy = "check the links and the load of both hosts, or ask their provider"
            found = finding("warning", "packet_loss.path", pair.node, pair.text, remedy)
        else:
            remedy = f"open UDP {port} between the nodes, in both directions"
            found = finding("error", "data_port.closed", pair.node, pair.text, remedy)
        yield found.about(nodes=[pair.other.shown_name], key=f"{pair.other.id} {port}")


def silence_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield a note for each node that was silent lately; that of a flapping one causes an alert."""
    for node in state.nodes.find("unsteady", ""):
        if node.status.state != "down" and recent_silences(node, now):
            yield _silence_finding(node, now)


def netd_restart_findings(node: Node, network: NetworkDiagnosis) -> Iterator[Finding]:
    """Yield a note if a node's ``stack-netd`` had to be started again lately."""
    ago_s = network.restarted_ago_s
    if ago_s is not None and ago_s <= SILENCE_MINUTES * 60:
        text = f"its stack-netd was restarted {ago_s:.0f} s ago, after it had hung or crashed"
        yield finding("note", "stack-netd.restart", node, text, _RESTART_REMEDY)


def _silence_finding(node: Node, now: Timestamp) -> Finding:
    silences = recent_silences(node, now)
    last = silences[-1]
    event = "stood still" if last.is_stall else "was down without a reboot"
    length_s = max(1, round(last.length_ns / SECOND_NS))
    text = f"{event} for {length_s} s, until {time_text(last.ended_at)}"
    remedy = _STALL_REMEDY if last.is_stall else _SILENCE_REMEDY
    if not is_flapping(node, now):
        return finding("note", "nodes.silence", node, text, remedy)
    text = f"{FLAPPING}: {len(silences)} times within {SILENCE_MINUTES} minutes; it last {text}"
    return replace(finding("note", "nodes.flapping", node, text, remedy), affects_visitors=True)
