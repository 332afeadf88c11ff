"""Announces the end of the root certificate, which may be near if a user has brought their own."""

from typing import Final

from cluster.ca.identity import expiry_of
from cluster.model.cluster import Cluster
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp

_NOTICE_NS: Final = 90 * 24 * 3600 * SECOND_NS
"""From then on the root cuts the usual validity of the nodes' certificates short."""


def root_findings(cluster: Cluster | None, now: Timestamp) -> list[Finding]:
    """Return the doctor's warning about a root that ends soon."""
    if cluster is None:
        return []
    ends = expiry_of(cluster.signing_root.cert_pem)
    if ends - now > _NOTICE_NS:
        return []
    text = f"the root certificate ends on {time_text(ends)}, and those of all nodes with it"
    remedy = "replace it before then: stack cluster ca --rotate"
    return [finding("warning", "certificates.root", None, text, remedy)]
