"""Asks the nodes to pull images before their tasks need them. `deployment` calls it."""

import time
from collections.abc import Iterable, Mapping
from functools import partial
from itertools import compress

from stack.deploy.events import WarningEvent
from stack.deploy.images.image_digests import image_of
from stack.deploy.options import WaitOptions
from stack.deploy.planning.plan import Step
from stack.deploy.poller import INTERVAL_S
from stack.deploy.waiting.converge import Notify
from stack.deploy.waiting.schedule_status import is_scheduled
from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.engine_api.well_known import REGISTRY_AUTH_HEADER
from stack.errors import StackError

_LONGEST_WAIT_S = 60.0  # a node that is slower must not hold up the others; its pull goes on


def pull_new_images(
    client: EngineClient, steps: Iterable[Step], logins: Mapping[str, str], timeout_s: float
) -> None:
    """Have all nodes pull the new images now, instead of one by one during the rolling update.

    Waits for a limited time. Errors are ignored, as the tasks report them later.
    """

    def is_pending(step: Step, *, waits: bool) -> bool:
        """Start or poll the pull of a service's new image; return whether to wait for it."""
        path = f"/stackyard/services/{step.object_id}/pull"
        query = {"image": image_of(step.request), "wait": None if waits else "false"}
        headers = {REGISTRY_AUTH_HEADER: logins.get(step.name, "")}
        try:
            answer = client.request("POST", path, query, headers=headers, changes_nothing=True)
        except StackError:
            return False
        return bool(answer["Pending"]) and not answer["Errors"]

    left = list(filter(_has_new_digest, steps))
    until_s = time.monotonic() + min(timeout_s, _LONGEST_WAIT_S)
    while left and time.monotonic() < until_s:
        client.forget_reads()
        # The leader takes the requests in turn, so only the last one may wait for its pull.
        calls = [partial(is_pending, step, waits=step is left[-1]) for step in left]
        with client.reading_ahead(*calls):
            left = list(compress(left, [call() for call in calls]))
        if left:
            time.sleep(INTERVAL_S)


def _has_new_digest(step: Step) -> bool:
    if (step.kind, step.action) != ("service", "update"):
        return False
    image = image_of(step.request)
    return "@" in image and image != image_of(step.current["Spec"])


def pull_job_images(client: EngineClient, stack: str, waiting: WaitOptions, notify: Notify) -> None:
    """Have the images of cron jobs pulled now: their login may expire before the first run."""
    until_s = time.monotonic() + (0 if waiting.is_detached else waiting.timeout_s)
    for job in filter(is_scheduled, client.stack_services(stack)):
        pull_job_image(client, job, until_s - time.monotonic(), notify)


def pull_job_image(client: EngineClient, job: Service, wait_s: float, notify: Notify) -> None:
    """Like `pull_job_images`, for one cron job, such as one changed outside of a deployment."""
    name = job["Spec"]["Name"]
    for node, why in _pull_and_wait(client, job["ID"], time.monotonic() + wait_s).items():
        notify(WarningEvent(message=f"{name}: its image may be missing on {node}: {why}"))


def _pull_and_wait(client: EngineClient, service_id: str, until_s: float) -> dict[str, str]:
    """Have a service's image pulled; return, by node, why it may still be missing."""
    path = f"/stackyard/services/{service_id}/pull"
    try:
        answer = client.request("POST", path, is_repeatable=True)
        while answer["Pending"] and time.monotonic() < until_s:
            time.sleep(INTERVAL_S)
            answer = client.request("POST", path, is_repeatable=True)
    except StackError as error:
        return {"the nodes": str(error)}
    errors: dict[str, str] = answer["Errors"]
    return dict.fromkeys(answer["Pending"], "the pull has not ended") | errors
