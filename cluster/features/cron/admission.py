"""Activates the schedule of a cron job when its service is written, and starts manual runs.

A service's *timetable* is the leader's record of its runs and of the next time. The cluster
*follows* a schedule, by starting its runs, only if the service has a timetable. swarm-cronjob is an
outside tool whose labels also define schedules.
"""

from msgspec.structs import replace

from cluster.commands.lookup import find_service
from cluster.errors import FailedPrecondition
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.services.timetable import Timetable, schedule_of
from cluster.orchestrator.scheduled_services import (
    has_swarm_cronjob,
    schedule_to_follow,
    tasks_of_run,
    with_new_run,
)
from cluster.rules.schedules import label_problem
from cluster.store.state import ClusterState, Writer, is_swarm_cronjob
from cluster.store.transaction import Transaction


def warnings(state: ClusterState, spec: ServiceSpec) -> list[str]:
    """Warn of a schedule that starts no runs."""
    why = why_not_followed(state, spec)
    return [f"service {spec.name}: {why}"] if why else []


def take_over_schedules(tx: Writer) -> None:
    """Give timetables to services at the end of a request that concerns schedules.

    Only then is it known whether a deployment brings swarm-cronjob too.
    """
    specs = (change.item.spec for change in tx.changes if isinstance(change.item, Service))
    if not any(schedule_of(spec.labels) or is_swarm_cronjob(spec) for spec in specs):
        return
    for service in tx.state.services:
        if service.timetable is None and schedule_to_follow(tx.state, service.spec):
            tx.update(replace(service, timetable=Timetable()))


def run_now(tx: Transaction, text: str) -> int:
    """Begin a run of a cron job now, and return its number; the next scheduled run still comes.

    Raises:
        NotFound: the service does not exist.
        FailedPrecondition: the cluster follows no schedule of it, or a run is under way.
    """
    service = find_service(tx.state, text)
    name = service.spec.name
    if service.timetable is None:
        why = why_not_followed(tx.state, service.spec) or (
            f"it has no active schedule: 'stack service update --force {name}' reactivates it"
        )
        raise FailedPrecondition(f"service {name} cannot be run: {why}")
    if service.timetable.is_running:
        raise FailedPrecondition(
            f"service {name} is running already: 'stack service ps {name}' shows its tasks"
        )
    started = with_new_run(service, tx.now, tx.now, by_hand=True)
    tx.update(started)
    return started.job_iteration


def why_not_followed(state: ClusterState, spec: ServiceSpec) -> str:
    """Return why the schedule of a service starts no runs; "" if nothing stands in its way."""
    schedule = schedule_of(spec.labels)
    if schedule is None:
        return ""
    if not schedule.is_own and has_swarm_cronjob(state, spec):
        return "its schedule is left to swarm-cronjob, which runs in the cluster"
    if problem := label_problem(spec):
        return f"its schedule is ignored: {problem}"
    return "" if tasks_of_run(spec) else "its schedule is paused while it has 0 replicas"
