"""Fails a deployment while a database runs on the data of an interrupted first start.

The managers refuse to change such a service (`stack.engine_api.first_starts`). This module covers
the deployment that leaves the service as it is, and the one that has just started it: only then
does its node find the data. A preview's data is temporary, so its warning suffices.
"""

from collections.abc import Collection

from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.stopping.service_stops import change_service
from stack.deploy.waiting.converge import Notify, converge, mark_now
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient
from stack.engine.payloads import Task
from stack.engine_api.first_starts import incomplete_data
from stack.engine_api.losses import Loss, accept_options
from stack.engine_api.stopping import restart_spec
from stack.errors import NotConverged
from stack.translate.object_names import stack_label
from stack.translate.stack_spec import StackSpec


def incomplete_databases(
    client: EngineClient, wanted: StackSpec, service_ids: Collection[str]
) -> list[tuple[str, Loss]]:
    """Return the losses of some deployed services, each after the ID of its service."""
    if wanted.preview_lifetime_s or not service_ids:
        return []
    found = []
    for task in wanted_tasks(client, wanted.name):
        if task.get("ServiceID") in service_ids and not has_ended(task):
            losses = incomplete_data(wanted.name, task["Status"].get("IncompleteData", {}))
            found += [(task["ServiceID"], loss) for loss in losses]
    return found


def wanted_tasks(client: EngineClient, stack: str) -> list[Task]:
    """Return the tasks of a stack that are to run."""
    return client.tasks({"label": stack_label(stack), "desired-state": "running"})


def settle_incomplete_databases(
    client: EngineClient,
    wanted: StackSpec,
    service_ids: Collection[str],
    waiting: WaitOptions | None,
    notify: Notify,
    poller: Poller,
) -> None:
    """Restart the services whose data the command accepts, which tells their nodes to keep it.

    Raises:
        NotConverged: the command does not accept the data of one of the deployed services.
    """
    found = incomplete_databases(client, wanted, service_ids)
    if losses := client.consent.unaccepted(loss for _, loss in found):
        error = NotConverged("\n".join(loss.text for loss in losses))
        options = accept_options(losses)
        error.add_note(f"left as deployed; to keep the data as it is, deploy once with `{options}`")
        raise error
    ids = sorted({service_id for service_id, _ in found})
    if not ids:
        return
    mark = mark_now(client, ids)
    for service_id in ids:
        change_service(client, service_id, restart_spec)
    if waiting is not None:
        converge(client, ids, waiting, notify, poller, mark=mark)
