"""Recognizes the open problems that a leader of 0.7.0 or earlier has stored; pure.

Their subjects are NODE_ID/CHECK/TOPIC, where the topic is made of words. Such a problem keeps its
subject until it ends, so an older manager that leads again during the upgrade knows it too.
"""

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from cluster.model.messages.diagnosis import MAX_KEY_CHARS, Finding, headline

_TOPICS: Final[Mapping[str, str]] = {
    "alerts.unreachable": "{}",
    "certificates.domain": "{}",
    "deployments.service": "rollback of service {}",
    "deployments.stack": "rollback {}",
    "disk.filling": "filling {}",
    "engine.large-log": "service {}: a log has MB and no limit",
    "schedules.failing": "{}",
    "services.domains": "domains of {}",
    "services.front": "front proxy of {}",
    "services.proxy-alone": "reverse proxy",
    "services.proxy-down": "all domains",
    "services.proxy-files": "files of the proxy",
    "tokens.end": "{}",
    "volumes.backups": "{}",
    "volumes.failover": "failover from {}",
    "volumes.no-return": "return of {}",
    "volumes.not-offsite": "off-site of {}",
    "volumes.offsite": "volume {}",
    "volumes.offsite-test": "off-site test {}",
    "volumes.partial-failover": "failover of {}",
    "volumes.pause": "pause {}",
    "volumes.rollback": "{}",
    "volumes.setback": "setback {}",
    "volumes.state": "the cluster",
    "volumes.test": "test {}",
}
"""By code, with a place for the key. Any other topic was a headline, or equals the code's name."""


def with_former_subjects(found: Iterable[Finding], reported: Container[str]) -> Iterator[Finding]:
    """Yield the findings, each with its former subject if that is among the `reported` ones."""
    for problem in found:
        topic = re.sub(r" [\d.]+ ", " ", headline(problem.text))
        if problem.code in _TOPICS:
            topic = _TOPICS[problem.code].format(problem.subject.split("/", 3)[-1])
        former = f"{problem.node_id}/{problem.check}/{topic[:MAX_KEY_CHARS]}"
        yield replace(problem, subject=former) if former in reported else problem
