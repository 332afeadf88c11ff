"""Makes the tasks of deployed compose files reachable as their containers are under Compose.

`network_endpoints` applies this inside a task's own networks, and never in the ingress network, so
published ports and domains wait for health. `cluster.network.names.dns_records` follows the result.
"""

from msgspec.structs import replace

from cluster.locality.policies import policies_of
from cluster.model.networks.network_view import SelfLookup, TaskEndpoint
from cluster.model.services.named_hosts import hosts_in_check, names_of
from cluster.model.tasks.host_names import compose_name
from cluster.model.tasks.task import Task


def as_under_compose(endpoint: TaskEndpoint, task: Task) -> TaskEndpoint:
    """Return a task's endpoint with its further names, and with what it gets while it starts."""
    status = task.status
    names = set(endpoint.hostnames)
    if status.container is not None and status.container.hostname:
        names.add(status.container.hostname)
    if task.mode == "replicated":
        names.add(compose_name(task))
    is_starting = endpoint.state == "starting" and task.is_wanted
    return replace(
        endpoint,
        hostnames=tuple(sorted(names)),
        is_named_early=is_starting and not status.awaits_dump,
        is_fallback=is_starting and status.awaits_health,
        finds_itself=_self_lookup(task, is_starting=is_starting),
        shares_address=not task.is_of_job,
        is_closed=endpoint.state == "starting" and _may_read_dump(task),
    )


def _may_read_dump(task: Task) -> bool:
    """Whether a starting task may lack its data; its node reports a dump only once it has begun."""
    if task.status.awaits_health:
        return False
    return task.status.awaits_dump or any(policy.restore for _, policy in policies_of(task))


def _self_lookup(task: Task, *, is_starting: bool) -> SelfLookup:
    """Decide when the names of a task's service lead to the task itself, if it is the one to ask.

    A health check must not pass because another replica answers. A script may hide the name that
    the check calls, so each task with a check finds itself until it is healthy. The exception is
    ``dnsrr``, with which starting replicas look for their peers.
    """
    if not task.spec.container.has_own_check:
        return "if alone"
    is_dnsrr = task.endpoint_spec is not None and task.endpoint_spec.mode == "dnsrr"
    calls_itself = not hosts_in_check(task.spec).isdisjoint(names_of(task.service_name, task.spec))
    return "always" if calls_itself or (is_starting and not is_dnsrr) else "if alone"
