"""Judges the records of `tools.visitors.server_events`; pure.

* Where Compose has the event, no more requests fail than there, as in `rules`. Otherwise only those
  may fail that were open when the fault began, or were sent within `WHOLE_LIMIT_S` of its beginning
  or of its repair.
* From 25 seconds after the repair, the site has two minutes to answer all requests for 5 seconds.
  It then lists each acknowledged order once.
* The doctor names the true cause during the fault, or right after a stall. A note is enough. In
  `blocked-tunnels`, `stack status` and an alert name it too. The commands run on another host.
* After a power cut in a transaction, another replica gets the lock within `LOCK_LIMIT_S`.
"""

import re
from collections.abc import Iterable, Iterator

from tools.visitors import rules
from tools.visitors.records import FaultRecord, Finding, Record, Request
from tools.visitors.server_events import CAUSES, Cause, ServerEvent

WHOLE_LIMIT_S = 20
"""The site is whole so long after a fault has begun, and after its repair."""
TOLERANCE_S = 3
"""A figure within 15 % of its limit is met."""
LOCK_LIMIT_S = 60


def violations(
    event: ServerEvent, compose: Record | None, cluster: Record, fault: FaultRecord
) -> Iterator[str]:
    """Yield a sentence for each rule that was broken. Only some events have Compose's record."""
    if compose is not None:
        yield from rules.comparison_violations(compose, cluster)
    elif late := late_failures(cluster, fault):
        yield (
            f"{len(late)} requests failed outside the first {WHOLE_LIMIT_S} s"
            " of the fault and of its repair"
        )
    yield from rules.data_violations(cluster)
    for source in silent_sources(event, fault):
        yield f"{source}: did not name the cause on {fault.host}"
    if event.holds_lock and (fault.lock_wait_s is None or fault.lock_wait_s > LOCK_LIMIT_S):
        yield f"no other replica got the lock within {LOCK_LIMIT_S} s"


def late_failures(record: Record, fault: FaultRecord) -> list[Request]:
    """Return the failed requests that neither the fault's beginning nor its repair excuses."""
    return [request for request in rules.failures(record) if not _is_excused(request, fault)]


def whole_after_s(record: Record, fault: FaultRecord) -> float:
    """Return how long after the fault's beginning the last failed request before the repair left."""
    sent = (request.sent_s for request in rules.failures(record))
    return max([0, *(at_s - fault.began_s for at_s in sent if at_s < fault.repair_began_s)])


def whole_after_repair_s(record: Record, fault: FaultRecord) -> float:
    """Return how long after the repair's end the last failed request left."""
    return max([0, *(request.sent_s - fault.repaired_s for request in rules.failures(record))])


def silent_sources(event: ServerEvent, fault: FaultRecord) -> list[str]:
    """Return the sources that have to name the event's cause, and have not done so yet."""
    cause = CAUSES[event.cause]
    silent = []
    if not any(_names_cause(finding, cause, fault.host) for finding in fault.findings):
        silent.append("doctor")
    if event.is_reported_everywhere:
        if not any(re.search(cause.text, status) for status in fault.statuses):
            silent.append("status")
        if not _alerts_name_cause(fault.alerts, cause, fault.host):
            silent.append("alerts")
    return silent


def _is_excused(request: Request, fault: FaultRecord) -> bool:
    limit_s = WHOLE_LIMIT_S + TOLERANCE_S
    if fault.began_s <= request.ended_s and request.sent_s <= fault.began_s + limit_s:
        return True
    return fault.repair_began_s <= request.sent_s <= fault.repaired_s + limit_s


def _alerts_name_cause(alerts: Iterable[str], cause: Cause, host: str) -> bool:
    return any(_names_cause(Finding("", "", alert), cause, host) for alert in alerts)


def _names_cause(finding: Finding, cause: Cause, host: str) -> bool:
    def matches(pattern: str, text: str) -> bool:
        return re.search(pattern.replace("{host}", rf"\b{host}\b"), text) is not None

    return (
        matches(cause.node, finding.node)
        and matches(cause.check, finding.check)
        and matches(cause.text, finding.text)
        and matches(cause.anywhere, f"{finding.node} {finding.text}")
    )
