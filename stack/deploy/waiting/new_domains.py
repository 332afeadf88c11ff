"""Decides how long a command waits for domains that have never answered.

A domain answers once its container accepts connections on the domain's port. DNS, certificates and
the reverse proxy play no part. A deployment needs that answer, and fails at its timeout. Other
commands, such as a rollback or a restore, are not to blame, so they wait a short while and warn.
`converge` and `rollout` use this module.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from stack.deploy.events import WarningEvent
from stack.deploy.waiting.progress import Progress

NEW_DOMAIN_WAIT_S: Final = 30.0
"""Most servers listen within this time after their start."""


class NewDomainWait:
    """Decides for each poll whether a service's new domains are still waited for."""

    def __init__(self) -> None:
        self._first_start_s: dict[str, float] = {}

    def is_waiting(self, service: Progress, server_time_s: float) -> bool:
        """Whether a running task may yet open its port; a restart does not prolong the wait."""
        starts = [task.since_s for task in service.facts.silent if task.state == "running"]
        if not starts:
            return False
        start_s = min(max(starts), server_time_s)  # a node's clock may be ahead
        first_start_s = self._first_start_s.setdefault(service.name, start_s)
        return server_time_s - first_start_s < NEW_DOMAIN_WAIT_S


def new_domain_warnings(services: Iterable[Progress]) -> Iterator[WarningEvent]:
    """Yield a warning for each site of a successful deployment that may not be serving yet."""
    for service in services:
        problem = service.problem
        if service.facts.domains and problem is not None and problem["Kind"] == "dependency":
            yield WarningEvent(message=f"{service.name} {problem['Summary']}; {problem['Remedy']}")
        if silent := service.facts.silent:
            yield WarningEvent(
                message=f"{service.name}: {service.facts.error_of(silent[-1])}; unless it is still "
                f"starting, check the port in x-stack.http, and `stack logs {service.name}`"
            )
