"""Follows a job that the leader runs on a volume, such as a move or a restore."""

from collections.abc import Callable
from contextlib import AbstractContextManager

from stack.console.terminal import say
from stack.deploy.data.job_interrupts import Outcome, cancelled_by_interrupt
from stack.deploy.data.job_steps import job_steps
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient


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
    """Print the steps of a job until it is done; see `job_steps`."""
    for step in job_steps(client, job_id, Poller(), path):
        say(f"{name}: {step}")
