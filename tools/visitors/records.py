"""What is written down during an event. All times are those of the machine's monotonic clock."""

from dataclasses import dataclass, field
from typing import NamedTuple

NOTICE_S = 10
"""Status and doctor may need so long to learn that a container has ended or does not listen."""


class Request(NamedTuple):
    """A request has either an `error`, or the name of the `release` that answered."""

    number: int
    kind: str
    sent_s: float
    ended_s: float
    release: str = ""
    error: str = ""

    @property
    def needs_database(self) -> bool:
        return self.kind != "page"


class Span(NamedTuple):
    began_s: float
    ended_s: float


class Reading(NamedTuple):
    """What "status", "doctor" or "alerts" said about the site; without problems it is green."""

    source: str
    began_s: float
    ended_s: float
    problems: tuple[str, ...]


class Deployment(NamedTuple):
    release: str
    ended_s: float
    exit_code: int


@dataclass
class Record:
    """One event on one side.

    Attributes:
        opened_s: failed requests count from here on, as the site had no public before.
        notice_s: how long status and doctor may take to learn of this event.
        is_lossless: the cluster must fail no request, whatever happens under Compose.
        max_wait_s: no request to the cluster may take longer.
        signals: when a container was struck by a signal, other than for a repair.
        last_readings: of each source, once it was green after the recovery or its time was up.
        orders: what the site lists in the end, or None if it has not recovered.
    """

    opened_s: float = 0
    notice_s: float = NOTICE_S
    is_lossless: bool = False
    max_wait_s: float | None = None
    requests: list[Request] = field(default_factory=list)
    signals: list[Span] = field(default_factory=list)
    deployments: list[Deployment] = field(default_factory=list)
    readings: list[Reading] = field(default_factory=list)
    last_readings: list[Reading] = field(default_factory=list)
    orders: list[str] | None = None


class Finding(NamedTuple):
    """Of the doctor, with any severity."""

    node: str
    check: str
    text: str


@dataclass
class FaultRecord:
    """What a server event has done to the cluster, and what the cluster has said about it.

    Attributes:
        host: the name of the struck host.
        statuses: the outputs of `stack status`.
        alerts: the problems that were announced during the fault.
        lock_wait_s: from the fault until another replica got the lock; None if none did.
    """

    host: str = ""
    was_leader: bool = False
    began_s: float = 0
    repair_began_s: float = 0
    repaired_s: float = 0
    findings: list[Finding] = field(default_factory=list)
    statuses: list[str] = field(default_factory=list)
    alerts: list[str] = field(default_factory=list)
    lock_wait_s: float | None = None
