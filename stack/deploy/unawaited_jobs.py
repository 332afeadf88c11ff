"""Names the services that may be jobs, and still run when a deployment has succeeded.

A deployment waits for the end of a service only if the files say that it ends. A restart policy
does not say so, because servers and workers have ``restart: "no"`` or ``on-failure`` too.
`progress` finds such services, and `converge` and `rollout` warn of them.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from stack.deploy.events import WarningEvent
from stack.deploy.progress import Progress
from stack.engine_api.timestamps import unix_time

_LONGEST_JOB_S: Final = 3600
"""A task that has run longer is taken for a server, so that not every deployment names it."""


def unawaited_job_warnings(
    services: Iterable[Progress], now_s: Callable[[], float]
) -> Iterator[WarningEvent]:
    """Yield a warning for each such service; `now_s` returns the server's time."""
    for service in services:
        if not service.may_be_running_job or not service.running_since:
            continue
        if now_s() - unix_time(service.running_since) < _LONGEST_JOB_S:
            yield WarningEvent(
                message=f"{service.name} is still running, and the deployment has not waited for"
                " its end: if it is a job, give it 'x-stack: {pre_deploy: true}' or"
                " 'deploy: {mode: replicated-job}'; a server needs 'restart: always' or a health"
                " check"
            )
