"""Removes some services of a stack, and records the result as a revision.

The stack's networks, secrets, configs and volumes stay. `removal` sends the requests.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress

from stack.deploy.events import line_of
from stack.deploy.lease import StackLease, author
from stack.deploy.planning.plan import Step
from stack.deploy.stopping.removal import Removal
from stack.engine.client import EngineClient
from stack.engine.payloads import Service
from stack.errors import EngineError


def remove_services(
    client: EngineClient,
    stack: str,
    services: Sequence[Service],
    lease: StackLease,
    *,
    timeout_s: float,
    report: Callable[[str], None],
) -> None:
    """Remove services, dependents first, and wait until their tasks have ended.

    The stack is recorded before and after that, so that a rollback brings the services back.
    """
    steps = [Step("remove", "service", one["Spec"]["Name"], current=one) for one in services]
    tasks = client.tasks({"service": [step.object_id for step in steps]})
    _record(client, stack, lease, "as it was found")
    removal = Removal(client, stack, timeout_s, lambda event: report(line_of(event)), lease.poller)
    removal.remove(steps)
    if client.stack_services(stack):  # else the managers keep it as removed
        _record(client, stack, lease, "services removed")
    removal.wait_for_tasks([task["ID"] for task in tasks], timeout_s * len(steps))


def _record(client: EngineClient, stack: str, lease: StackLease, message: str) -> None:
    with suppress(EngineError):  # the services are removed in any case
        client.deploy_stack(stack, {"Lease": lease.token, "Author": author(), "Message": message})
