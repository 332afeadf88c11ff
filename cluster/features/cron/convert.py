"""Converts the schedule and the runs of a cron job to the API's JSON, and to metrics.

The cluster *follows* a schedule if it starts the runs itself. The service then has a timetable.
"""

from typing import Any

from cluster.api.convert.metrics import service_labels
from cluster.api.convert.objects import rfc3339
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.services.service import Service
from cluster.model.services.timetable import Run, schedule_of
from cluster.model.units import SECOND_NS
from cluster.rules.schedules import label_problem
from cluster.store.state import ClusterState


def service_members(service: Service) -> dict[str, Any]:
    """Return the member ``Schedule`` of a service; it has ``Runs`` if the cluster follows it."""
    schedule = schedule_of(service.spec.labels)
    table = service.timetable
    if schedule is None:
        return {}
    if table is None:
        problem = label_problem(service.spec)
        note = f"ignored by the cluster: {problem}" if problem else "left to swarm-cronjob"
        return {"Schedule": {"Expression": schedule.text, "Note": note}}
    followed = {
        "Expression": schedule.text,
        "Note": table.problem or ("paused" if table.handled_until and not table.schedule else ""),
        "NextAt": rfc3339(table.next_at) if table.next_at else "",
        "SucceededAt": rfc3339(table.succeeded_at) if table.succeeded_at else "",
        "Trouble": _run_json(table.trouble) if table.trouble else None,
        "Runs": [_run_json(run) for run in reversed(table.runs)],
    }
    return {"Schedule": followed}


def add_schedules(page: MetricsPage, state: ClusterState) -> None:
    """Add the metrics of all cron jobs."""
    for service in state.services:
        if (table := service.timetable) is not None:
            labels = service_labels(service)
            page.add(of_managers.SCHEDULE_NEXT, table.next_at // SECOND_NS, *labels)
            page.add(of_managers.SCHEDULE_SUCCEEDED, table.succeeded_at // SECOND_NS, *labels)
            page.add(of_managers.SCHEDULE_RUNNING, table.is_running, *labels)
            page.add(of_managers.SCHEDULE_FAILED, bool(table.trouble or table.problem), *labels)


def _run_json(run: Run) -> dict[str, Any]:
    return {
        "Number": run.number,
        "DueAt": rfc3339(run.due_at),
        "StartedAt": rfc3339(run.began_at) if run.began_at else "",
        "EndedAt": rfc3339(run.ended_at) if run.ended_at else "",
        "Outcome": run.outcome,
        "Reason": run.reason,
        "IsManual": run.is_manual,
    }
