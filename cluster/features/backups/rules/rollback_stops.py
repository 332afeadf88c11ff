"""Stops the services of a stack for a rollback with data, and starts them again if it fails.

`leader.rollbacks` calls this. Such a stop is *interim*: no revision records it, and the service
keeps the spec that it had before (`Service.lasting_spec`).
"""

import msgspec
from msgspec.structs import replace

from cluster.commands.services import with_spec
from cluster.commands.stack_revisions import services_of_stack
from cluster.features.backups.rules.data_rollbacks import services_to_stop
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.services.service import Service, ServiceSpec
from cluster.store.audit_log import record
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.stopping import interim_stop_spec


def active_services(state: ClusterState, stack: str) -> list[Service]:
    """Return the services that have a task left on a node that is not down, or may start one."""
    return [
        service
        for service in services_to_stop(state, stack)
        if _has_tasks(state, service) or _needs_stop(service)
    ]


def next_to_stop(state: ClusterState, stack: str) -> list[Service]:
    """Return the services to stop now: no active one depends on them, unless in a cycle."""
    active = active_services(state, stack)
    needed = {name for service in active for name in dependencies_of(service.spec.labels)}
    free = [service for service in active if service.spec.name not in needed] or active
    return [service for service in free if _needs_stop(service)]


def stop_next(tx: Transaction, stack: str) -> None:
    """Stop the services that are `next_to_stop`."""
    for service in next_to_stop(tx.state, stack):
        tx.update(with_spec(tx, service, _stopped(service.spec)))


def give_up(tx: Transaction, name: str) -> bool:
    """End an undecided rollback of a leader, and start its services; return if there was one."""
    before = tx.state
    stack = before.stack_by_name(name)
    if stack is None or stack.data_rollback is None or not stack.data_rollback.is_of_leader:
        return False
    tx.update(replace(stack, data_rollback=None))
    for service in services_of_stack(before, name):
        if service.lasting_spec is not service.spec:
            tx.update(with_spec(tx, service, service.lasting_spec))
    for feature in before.admission:
        feature.on_write(tx)
    record(tx, before, CLUSTER_ITSELF, "stack rollback (given up)")
    return True


def _needs_stop(service: Service) -> bool:
    return service.lasting_spec is service.spec and _stopped(service.spec) != service.spec


def _stopped(spec: ServiceSpec) -> ServiceSpec:
    members = msgspec.json.decode(msgspec.json.encode(spec))
    interim_stop_spec(members)
    return msgspec.convert(members, ServiceSpec)


def _has_tasks(state: ClusterState, service: Service) -> bool:
    tasks = state.tasks_of_service(service.id)
    nodes = (state.node(task.node_id) for task in tasks if not task.status.state.is_terminal)
    return any(node is not None and node.status.state != "down" for node in nodes)
