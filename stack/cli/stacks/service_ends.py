"""Waits until the containers of services have stopped, as ``docker compose wait SERVICE`` does.

`stack.cli.stacks.history` has the command ``stack wait``, which waits until a stack runs otherwise.
"""

from collections.abc import Sequence

from stack.console.terminal import say
from stack.deploy.poller import Poller
from stack.deploy.waiting.task_status import has_ended
from stack.engine.client import EngineClient
from stack.engine.payloads import Service, Task
from stack.errors import StackError, TimedOut


def wait_for_ends(client: EngineClient, services: Sequence[Service], timeout_s: float) -> int:
    """Wait for the present tasks of services; return the first exit code that is not 0, else 0.

    Raises:
        StackError: a service has no task, or a task is gone or has ended without an exit code.
        TimedOut: a task still runs after `timeout_s`.
    """
    names: dict[str, str] = {}  # by the ID of the task
    for service in services:
        for task in _present_tasks(client, service):
            names[task["ID"]] = f"{service['Spec']['Name']}.{task.get('Slot') or task['NodeID']}"
    codes = []

    def have_all_ended() -> bool:
        found = {task["ID"]: task for task in client.tasks({"id": list(names)})}
        for task_id in list(names):
            if task_id not in found:
                raise StackError(f"{names[task_id]} was removed, so its exit code is unknown")
            if has_ended(found[task_id]):
                name = names.pop(task_id)
                codes.append(_exit_code(found[task_id], name))
                say(f"{name} exited with code {codes[-1]}")
        return not names

    def late() -> TimedOut:
        return TimedOut(f"not stopped after {timeout_s:g} s: {', '.join(names.values())}")

    Poller().wait_until(have_all_ended, late, timeout_s)
    return next(filter(None, codes), 0)


def _present_tasks(client: EngineClient, service: Service) -> list[Task]:
    """Return the newest task of each slot, or of each node for a global service."""
    tasks = client.tasks({"service": service["ID"]})
    if not tasks:
        raise StackError(f"service {service['Spec']['Name']} has no task to wait for")
    tasks.sort(key=lambda task: task.get("CreatedAt", ""))
    return list({task.get("Slot") or task["NodeID"]: task for task in tasks}.values())


def _exit_code(task: Task, name: str) -> int:
    status = task["Status"]
    code = (status.get("ContainerStatus") or {}).get("ExitCode") or 0
    if code <= 0 and status["State"] not in ("complete", "shutdown"):
        raise StackError(f"{name} has no exit code: {status.get('Err') or status['State']}")
    return max(int(code), 0)
