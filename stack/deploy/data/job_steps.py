"""Follows a job that the leader runs on volumes, for commands and for deployments."""

from collections.abc import Iterator

from stack.deploy.poller import INTERVAL_S, Poller
from stack.engine.client import EngineClient
from stack.errors import StackError


def job_steps(client: EngineClient, job_id: str, poller: Poller, path: str = "") -> Iterator[str]:
    """Yield the steps of a job as it takes them, until it is done.

    `path` is the API's route for jobs that a node runs itself, without the leader.

    Raises:
        StackError: it failed.
    """
    seen = 0
    while True:
        job = client.request("GET", f"{path}/{job_id}") if path else client.volume_job(job_id, seen)
        news = job["Steps"][seen:]
        yield from news
        seen += len(news)
        if job["Error"]:
            raise StackError(job["Error"])
        if job["IsDone"]:
            return
        # Not every server waits for news. Any sleep renews the lease of a deployment.
        poller.sleep(0 if news else INTERVAL_S)
