"""Follows a job that the leader runs on a volume, such as a move or a restore."""

from collections.abc import Callable
from contextlib import AbstractContextManager

from stack.console.terminal import say
from stack.deploy.data.job_interrupts import Outcome, cancelled_by_interrupt
from stack.deploy.poller import INTERVAL_S, Poller
from stack.engine.client import EngineClient
from stack.errors import StackError


def data_job(
    client: EngineClient, name: str, begin: Callable[[], str]
) -> AbstractContextManager[str]:
    """Begin a job that replaces or moves data, and yield its ID; an interrupt cancels it."""

    def tell(outcome: Outcome) -> None:
        say(f"{name}: {outcome.sentence}", err=True)

    return cancelled_by_interrupt(client, begin, tell)


def follow_job(client: EngineClient, name: str, job_id: str, path: str = "") -> None:
    """Do as `print_steps` for any other job, and say that an interrupt does not end it."""
    try:
        print_steps(client, name, job_id, path)
    except KeyboardInterrupt:
        say(f"{name}: this goes on without the command", err=True)
        raise


def print_steps(client: EngineClient, name: str, job_id: str, path: str = "") -> None:
    """Print the steps of a job until it is done.

    `path` is the API's route for jobs that a node runs itself, without the leader.

    Raises:
        StackError: it failed.
    """
    poller = Poller()
    shown = 0
    while True:
        job = client.request("GET", f"{path}/{job_id}") if path else client.volume_job(job_id)
        for step in job["Steps"][shown:]:
            say(f"{name}: {step}")
        shown = len(job["Steps"])
        if job["Error"]:
            raise StackError(job["Error"])
        if job["IsDone"]:
            return
        poller.sleep(INTERVAL_S)
