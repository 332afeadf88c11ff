"""Finds what waits for a user after a restore of the cluster, for the doctor; pure."""

from collections.abc import Iterator

from cluster.locality.restored import doubt_about, unreported_nodes, way_to_reports
from cluster.locality.storage import storage_map
from cluster.model.diagnosis import Finding, finding
from cluster.model.task_state import TaskState
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.restart_policy import ended_by_itself, policy_of
from cluster.store.state import ClusterState


def restored_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the volumes that are in doubt, and the one-shot services that were interrupted."""
    missing = [node for node in unreported_nodes(state) if node.status.state == "down"]
    for name in (name for group in storage_map(state).groups for name in group.volumes):
        if (doubt := doubt_about(state, name)) and not doubt.is_brief:
            text, _, remedy = doubt.refusal.partition(": ")
            yield finding("error", "volumes", None, text, remedy)
    if missing and storage_map(state).groups:
        text = "no service starts on a new volume until all nodes of the backup have reported"
        yield finding("warning", "volumes", None, text, way_to_reports(state, missing))
    yield from _interrupted(state)


def _interrupted(state: ClusterState) -> Iterator[Finding]:
    """Yield the services without restarts whose last task was lost; it may have done its work."""
    for service in state.services:
        tasks = [] if service.spec.is_job or service.timetable else present_tasks(state, service)
        last = max(tasks, key=lambda task: task.meta.created_at, default=None)
        if last is None or policy_of(last).condition != "none" or ended_by_itself(last):
            continue
        if last.desired_state is TaskState.SHUTDOWN and not any(one.is_active for one in tasks):
            name = service.spec.name
            text = (
                f"service {name} was interrupted by a restore or the loss of its node, and its"
                " restart policy lets it run only once: services that wait for it do not start"
            )
            remedy = f"to run it again: stack service update --force {name}"
            yield finding("warning", "services", None, text, remedy)
