"""Judges the records of an event; pure.

The site is *down* while all requests that need the database fail. A request was *under way* if it
had been sent, and not yet answered, when the event struck a container with a signal.

* No more requests fail than under Compose, and those under way count on neither side. If Compose
  fails some too, a difference of two is a tie. In the three releases, `crash` and the plain
  `volume-move`, none may fail. In those releases, none may wait longer than two seconds.
* `deadly-page` ends only one replica. In `break-at-backup`, the broken one is replaced within 210
  seconds.
* Within two minutes of the event's end, the last release answers all requests for 15 seconds.
* The site then lists each acknowledged order once, and both rows of the import.
* `stack status` and the doctor report a problem of the stack once the site has been down for 10
  seconds, or 40 in `hang`. They are green within a minute of the recovery. Warnings about past
  crashes count neither way. The same holds for a webhook, `ALERT_DELAY_S` later.
* A deployment exits with 0 if, and only if, its release answers the next read or write.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise

from tools.visitors.project import IMPORTED_ORDERS
from tools.visitors.records import Deployment, Reading, Record, Request, Span

SOURCES = ("status", "doctor", "alerts")
TIE_REQUESTS = 2
"""Equal outages differ by a request at either end, as the two visitors are not in step."""
HANG_S = 5
"""A site that takes longer to answer counts as down in `down_s`, as the proxy holds requests."""
ALERT_DELAY_S = 140
"""As the manual says: a problem lasts a minute and may wait another, each seen within 10 s."""


def violations(compose: Record, cluster: Record) -> Iterator[str]:
    """Yield a sentence for each rule that was broken."""
    yield from comparison_violations(compose, cluster)
    yield from data_violations(cluster)
    if cluster.max_wait_s is not None and longest_wait_s(cluster) > cluster.max_wait_s:
        yield f"a request waited for {longest_wait_s(cluster):.1f} s"
    for source in SOURCES:
        if green := false_greens(cluster, source):
            yield f"{source}: green while the site was down, in {len(green)} of the readings"
        if problems := lasting_problems(cluster, source):
            yield f"{source}: still red after the site had recovered: {'; '.join(problems)}"
    for deployment in false_exit_codes(cluster):
        state = "served" if deployment.exit_code else "did not serve"
        yield f"release {deployment.release} {state} after exit code {deployment.exit_code}"


def comparison_violations(compose: Record, cluster: Record) -> Iterator[str]:
    """Yield a sentence if the cluster's visitors were worse off, or if that cannot be told."""
    if compose.orders is None:
        yield "the site did not recover under Compose, so there is nothing to compare with"
    ours = len(counted_failures(cluster))
    theirs = len(counted_failures(compose))
    allowed = theirs + TIE_REQUESTS if theirs and not cluster.is_lossless else 0
    if ours > allowed:
        yield f"{ours} requests failed that were not under way, and {theirs} under Compose"


def data_violations(cluster: Record) -> Iterator[str]:
    """Yield a sentence unless the site lists each acknowledged order once in the end."""
    if cluster.orders is None:
        yield "the site did not recover"
    if lost := lost_writes(cluster):
        yield f"acknowledged writes are lost: {', '.join(lost)}"
    if cluster.orders is not None and len(set(cluster.orders)) < len(cluster.orders):
        yield "an order was stored twice"


def public_requests(record: Record) -> list[Request]:
    """Return the requests since the site was opened."""
    return [request for request in record.requests if request.sent_s >= record.opened_s]


def failures(record: Record) -> list[Request]:
    return [request for request in public_requests(record) if request.error]


def counted_failures(record: Record) -> list[Request]:
    """Return the failed requests that were not under way."""
    return [request for request in failures(record) if not _was_under_way(request, record.signals)]


def longest_wait_s(record: Record) -> float:
    """Return the longest time until a request was answered or had failed."""
    return max((request.ended_s - request.sent_s for request in public_requests(record)), default=0)


def lost_writes(record: Record) -> list[str] | None:
    """Return the imported and acknowledged orders that are missing; None if that is not known."""
    if record.orders is None:
        return None
    writes = (request for request in record.requests if request.kind == "write")
    acknowledged = [str(write.number) for write in writes if not write.error]
    return [name for name in (*IMPORTED_ORDERS, *acknowledged) if name not in record.orders]


def outages(requests: Sequence[Request]) -> Iterator[Span]:
    """Yield the times in which the site was down, given requests in the order of their sending."""
    telling = (request for request in requests if request.needs_database)
    for has_failed, group in groupby(telling, lambda request: bool(request.error)):
        if has_failed:
            times = [request.sent_s for request in group]
            yield Span(times[0], times[-1])


def down_s(record: Record) -> float:
    """Return for how long the site was down or hung in all; a request counts until the next one."""
    telling = [request for request in public_requests(record) if request.needs_database]
    return sum(
        later.sent_s - request.sent_s
        for request, later in pairwise(telling)
        if request.error or request.ended_s - request.sent_s > HANG_S
    )


def due_readings(record: Record, source: str) -> list[Reading]:
    """Return the readings during which the site was down, and the source had had time to know."""
    delay_s = record.notice_s
    if source == "alerts":
        delay_s += ALERT_DELAY_S
    readings = [reading for reading in record.readings if reading.source == source]
    return [
        reading
        for outage in outages(record.requests)
        for reading in readings
        if outage.began_s + delay_s <= reading.began_s and reading.ended_s <= outage.ended_s
    ]


def false_greens(record: Record, source: str) -> list[Reading]:
    return [reading for reading in due_readings(record, source) if not reading.problems]


def lasting_problems(record: Record, source: str) -> list[str]:
    """Return what a source still reported when it should have been green again."""
    readings = (reading for reading in record.last_readings if reading.source == source)
    return [problem for reading in readings for problem in reading.problems]


def false_exit_codes(record: Record) -> list[Deployment]:
    """Return the deployments whose exit code the next request to the database contradicted."""
    return [
        deployment
        for deployment in record.deployments
        if _serves_after(deployment, record.requests) != (deployment.exit_code == 0)
    ]


def _was_under_way(request: Request, signals: Sequence[Span]) -> bool:
    return any(
        request.sent_s <= signal.ended_s and signal.began_s <= request.ended_s for signal in signals
    )


def _serves_after(deployment: Deployment, requests: Sequence[Request]) -> bool:
    for request in requests:
        if request.needs_database and request.sent_s >= deployment.ended_s:
            return request.release == deployment.release
    return False
