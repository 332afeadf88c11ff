"""Reports the receivers of alerts that cannot be reached to the doctor."""

from collections.abc import Iterator

from cluster.commands.cluster import the_cluster
from cluster.model.diagnosis import Finding, finding
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState


def receiver_findings(state: ClusterState, _: Timestamp) -> Iterator[Finding]:
    """Yield the receivers whose last request has failed."""
    for name, receiver in the_cluster(state).receivers.items():
        if receiver.error:
            text = f"receiver {name} cannot be reached: {receiver.error}"
            yield finding("warning", "alerts", None, text, "fix it, then: stack alert test", name)
