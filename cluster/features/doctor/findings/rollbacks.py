"""Finds the automatic rollbacks that no command has reported; pure.

The previous release runs again after such a rollback, so no other finding would show it.
`cluster.commands.deployments.unreported_rollbacks` says how long one counts.
"""

from collections.abc import Iterator

from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.services.service import Service
from cluster.model.stack import Rollout, stack_of
from cluster.store.state import ClusterState

_DEPLOY_AGAIN = "deploy a corrected release, or the previous one to keep it"


def rollback_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding for each such stack, and for each such service outside those stacks."""
    undone = set()
    for stack in state.stacks:
        if stack.rollout is not None and stack.rollout.has_failed_unreported:
            undone.add(stack.name)
            yield _of_stack(stack.name, stack.rollout)
    for service in state.services:
        update = service.update_status
        if update is None or not update.has_failed_unreported:
            continue
        if stack_of(service.spec.labels) not in undone:
            yield _of_service(service, update.unreported_error)


def _of_stack(name: str, rollout: Rollout) -> Finding:
    if rollout.state == "stuck":
        summary = f"revision {rollout.revision} of stack {name} has failed, and so has its rollback"
        remedy = f"see 'stack status {name}', and deploy a corrected release"
    elif rollout.former:
        summary = f"revision {rollout.revision} of stack {name} has failed and was rolled back"
        remedy = _DEPLOY_AGAIN
    else:
        summary = f"the first deployment of stack {name} has failed and was removed"
        remedy = f"deploy a corrected release, or give the stack up: stack rm {name}"
    found = finding("warning", "deployments.stack", None, f"{summary}: {rollout.reason}", remedy)
    return found.about(stack=name, key=f"{rollout.revision} of stack {name}")


def _of_service(service: Service, error: str) -> Finding:
    name = service.spec.name
    text = f"service {name}: its update has failed and was rolled back: {error}"
    remedy = _DEPLOY_AGAIN
    if not stack_of(service.spec.labels):
        restart = f"stack service update --force {name}"
        remedy = f"update it again, or restart the previous version to keep it: {restart}"
    return finding("warning", "deployments.service", None, text, remedy).about(services=[name])
