"""Names the services that may be jobs, and still run when a deployment has succeeded.

A deployment waits for the end of a service only if the files say that it ends. A restart policy
does not say so, because servers and workers have ``restart: "no"`` or ``on-failure`` too.
`progress` finds such services, and `converge` and `rollout` warn of them.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from stack.deploy.events import WarningEvent
from stack.deploy.waiting.progress import Progress
from stack.engine_api.timestamps import unix_time

_LONGEST_JOB_S: Final = 3600
"""A task that has run longer is taken for a server, so that not every deployment names it."""


def unawaited_job_warnings(
    services: Iterable[Progress], now_s: Callable[[], float]
) -> Iterator[WarningEvent]:
    """Yield one warning about all such services; `now_s` returns the server's time."""
    running = (one for one in services if one.may_be_running_job and one.running_since)
    names = [one.name for one in running if now_s() - unix_time(one.running_since) < _LONGEST_JOB_S]
    if not names:
        return
    text = "is still running, and the deployment has not waited for its end: if it is a job"
    if len(names) > 1:
        text = "are still running, and the deployment has not waited for their end: if one is a job"
    yield WarningEvent(
        message=f"{', '.join(names)} {text}, give it 'x-stack: {{pre_deploy: true}}' or"
        " 'deploy: {mode: replicated-job}'; a server needs 'restart: always' or a health check"
    )
