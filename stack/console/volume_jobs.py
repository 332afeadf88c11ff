"""Follows a job that the leader runs on a volume, such as a move or a restore."""

from stack.console.terminal import say
from stack.deploy.poller import INTERVAL_S, Poller
from stack.engine.client import EngineClient
from stack.engine_api.phrases import NO_DOWNGRADE
from stack.errors import StackError


def follow_job(client: EngineClient, name: str, job_id: str, path: str = "") -> None:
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
            if NO_DOWNGRADE.is_in(step) and client.new_oldest_release():
                continue  # `command_context` says so when the command ends
            say(f"{name}: {step}")
        shown = len(job["Steps"])
        if job["Error"]:
            raise StackError(job["Error"])
        if job["IsDone"]:
            return
        poller.sleep(INTERVAL_S)
