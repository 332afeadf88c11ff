"""Decides how a node checks a task; `assignments` sends the result with the task. Pure.

The ports are those of the service's present domains, as a change of domains replaces no task.
Only a domain that has answered before keeps a task starting. Any other may have a wrong port, in a
service that is otherwise of use. A backend has the ports on which it has listened before.
"""

from cluster.model.stack import stack_of
from cluster.model.tasks.task import Checks, Task
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of


def checks_of(state: ClusterState, task: Task) -> Checks | None:
    """Return the checks of a task; None if Docker's own clients have made its service."""
    if not is_deployed_by_stack(state, task.service_name, task.service_labels):
        return None
    service = state.service(task.service_id)
    if service is None or service.ends_by_itself:
        return Checks()
    stack = state.stack_by_name(stack_of(task.service_labels))
    if stack is not None and service.spec.name in stack.backends:
        ports = stack.backends[service.spec.name]
        return Checks(ports=ports, awaited_ports=ports, is_backend=True, may_recover=True)
    answered = set(stack.answered if stack is not None else ())
    routes = [route for route in routes_of(service.spec.labels) if not route.redirect]
    return Checks(
        ports=tuple(sorted({route.port for route in routes})),
        awaited_ports=tuple(sorted({route.port for route in routes if route.address in answered})),
        may_recover=True,
    )
