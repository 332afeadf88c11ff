"""Defines the reason why a service is not as it should be; `faults` and `condition` find it."""

from typing import Literal, NamedTuple

from cluster.model.ids import NodeId, TaskId
from cluster.model.messages.diagnosis import Severity
from stack.engine_api.conditions import ReasonCode


class Reason(NamedTuple):
    """What is wrong with a service, or what it waits for.

    Attributes:
        severity: that of the doctor's finding; "" for what is no problem, such as a start.
        summary: follows the name of the service, and quotes no output of a container.
        cause: may quote such output.
        is_degraded: some of its tasks are well.
        task_id: the task to blame, if any.
        node_id: the node of that task, or the node that is the cause.
        services: the names of other services that are the cause.
    """

    code: ReasonCode
    severity: Severity | Literal[""]
    summary: str
    cause: str = ""
    remedy: str = ""
    is_degraded: bool = False
    task_id: TaskId = TaskId("")
    node_id: NodeId = NodeId("")
    services: tuple[str, ...] = ()
