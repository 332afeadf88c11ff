"""Reports receivers of alerts that cannot be reached, and unfinished reboots, to the doctor."""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.commands.cluster import the_cluster
from cluster.features.alerts.announced_work import rebooting_nodes
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState


def receiver_findings(state: ClusterState, _: Timestamp) -> Iterator[Finding]:
    """Yield the receivers whose last request has failed."""
    for name, receiver in the_cluster(state).receivers.items():
        if receiver.error:
            text = f"receiver {name} cannot be reached: {receiver.error}"
            remedy = "fix it, then: stack alert test"
            yield finding("warning", "alerts.unreachable", None, text, remedy).about(key=name)


def reboot_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a note for each node in a reboot, which causes an alert if it was given up."""
    for node in rebooting_nodes(state):
        text = "is in an unfinished `stack node reboot`"
        remedy = "if that command no longer runs, run it again"
        note = finding("note", "reboot.unfinished", node, text, remedy)
        yield replace(note, affects_visitors=True)
