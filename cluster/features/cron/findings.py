"""Reports cron jobs to `stack doctor` whose schedule is inactive or whose last run failed."""

from collections.abc import Iterator

from cluster.features.cron.admission import why_not_followed
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.services.cron import time_text
from cluster.model.services.service import Service
from cluster.model.services.timetable import schedule_of
from cluster.orchestrator.scheduled_services import has_swarm_cronjob
from cluster.store.state import ClusterState


def schedule_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding for each schedule that needs attention."""
    for service in state.services:
        if found := _of_service(state, service):
            severity, text, remedy = found
            name = service.spec.name
            text = f"service {name}: {text}"
            problem = finding(severity, "schedules.failing", None, text, remedy)
            yield problem.about(services=[name])


def _of_service(state: ClusterState, service: Service) -> tuple[Severity, str, str] | None:
    table = service.timetable
    name = service.spec.name
    if table is None:
        if schedule_of(service.spec.labels) is None or has_swarm_cronjob(state, service.spec):
            return None
        why = why_not_followed(state, service.spec)
        return ("warning", why, "") if why else None
    if table.problem:
        return "error", f"the leader cannot follow its schedule: {table.problem}", ""
    if (run := table.trouble) is None:
        return None
    what = "failed" if run.outcome == "failed" else f"was {run.outcome}"
    text = f"its run of {time_text(run.due_at)} {what}: {run.reason}"
    if run.outcome == "skipped":
        return "warning", text, f"stack service ps {name}"
    logs = f"stack logs {name}, then " if run.outcome == "failed" else ""
    return "error", text, f"{logs}stack service run {name}"
