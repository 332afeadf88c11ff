"""Words what errors, logs and the doctor say about the expired certificate of a node."""

from typing import Final

from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.units import Timestamp

RENEW: Final = "run 'stack cluster renew' on a machine that reaches the hosts over SSH"
RENEW_OR_SET_CLOCK: Final = f"if that time is right, {RENEW}; otherwise set the clock"


def own_expiry(not_after: Timestamp, now: Timestamp) -> str:
    """Say that a node's own certificate has expired, after the node's name; "" if it has not.

    A node cannot tell a long pause from a clock that is ahead, so the text shows its time.
    """
    if now <= not_after:
        return ""
    return (
        f"has a certificate that expired on {time_text(not_after)}, and its clock shows"
        f" {time_text(now)}"
    )


def expiry_error(expiry: str) -> str:
    """Return the sentence with which a node refuses a command; `expiry` is from `own_expiry`."""
    return f"This node {expiry}: {RENEW_OR_SET_CLOCK}."


def recorded_expiry(node: Node, now: Timestamp) -> str:
    """Say that the last certificate issued to a node has expired; "" if it has not."""
    if not node.certificates or now <= node.certificates[0].not_after:
        return ""
    return f"its certificate expired on {time_text(node.certificates[0].not_after)}"
