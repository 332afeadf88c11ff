"""Keeps track of the automatic rollbacks that no command has reported.

`rollouts` and `cluster.orchestrator.update_failures` mark each rollback that they begin, and the
doctor warns of a marked one that has ended. The next deployment of the stack removes the marks. A
client that has reported the rollback itself sends a deployment without changes for that purpose.
"""

from msgspec.structs import replace

from cluster.commands.stack_revisions import services_of_stack
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction


def has_unreported_rollback(state: ClusterState, name: str) -> bool:
    """Whether a stack or one of its services has a marked rollback that has ended."""
    stack = state.stack_by_name(name)
    if stack is not None and stack.rollout is not None and stack.rollout.has_failed_unreported:
        return True
    updates = (service.update_status for service in services_of_stack(state, name))
    return any(update is not None and update.has_failed_unreported for update in updates)


def acknowledge_rollbacks(tx: Transaction, name: str) -> None:
    """Remove the marks of a stack and its services."""
    stack = tx.state.stack_by_name(name)
    if stack is not None and stack.rollout is not None and stack.rollout.is_unreported:
        tx.update(replace(stack, rollout=replace(stack.rollout, is_unreported=False)))
    for service in services_of_stack(tx.state, name):
        update = service.update_status
        if update is not None and update.unreported_error:
            tx.update(replace(service, update_status=replace(update, unreported_error="")))
