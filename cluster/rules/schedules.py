"""Validates the schedule of a cron job.

An invalid schedule in our own compose key is refused. The labels of swarm-cronjob are never
refused, as they mean nothing to Docker Swarm: a service whose labels cannot be followed stays an
ordinary one, with a warning.
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from cluster.model.services.service import ServiceSpec
from cluster.model.services.timetable import CRONJOB, schedule_of
from cluster.model.units import SECOND_NS
from cluster.rules.extensions import PLACE
from cluster.rules.problem import Problem
from stack.engine_api.extensions import Extensions
lazy from cluster.model.services.cron import schedule_problem  # `stack` starts faster without it

_LONGEST_RUN_NS: Final = 366 * 24 * 3600 * SECOND_NS
"""The highest time limit, which is also the longest interval of ``@every``."""


def schedule_problems(schedule: str) -> Iterator[Problem]:
    """Yield what is wrong with the value of ``x-stack.schedule``."""
    if not schedule:
        return
    if problem := schedule_problem(schedule):
        yield Problem(f"{PLACE}.schedule", problem, "limit")


def time_limit_problems(extensions: Extensions) -> Iterator[Problem]:
    """Yield what is wrong with the value of ``x-stack.time_limit``."""
    if not extensions.time_limit_ns:
        return
    place = f"{PLACE}.time_limit_ns"
    if not extensions.schedule:
        yield Problem(
            place, "only limits the runs of a cron job: add x-stack.schedule, or remove it"
        )
    elif not SECOND_NS <= extensions.time_limit_ns <= _LONGEST_RUN_NS:
        yield Problem(place, "must be between 1s and 366d, or 0 for no limit", "limit")


def request_problem(request: object) -> str:
    """Return the `label_problem` of a service in the API's JSON; "" if the JSON is invalid."""
    try:
        return label_problem(msgspec.convert(request, ServiceSpec))
    except msgspec.ValidationError:
        return ""


def label_problem(spec: ServiceSpec) -> str:
    """Return why the labels of swarm-cronjob cannot be followed; "" if they can, or are absent."""
    schedule = schedule_of(spec.labels)
    if schedule is None or schedule.is_own:
        return ""
    if problem := schedule_problem(schedule.text):
        return f"{CRONJOB}schedule: {problem}"
    policy = spec.task_template.restart_policy
    is_never_restarted = policy is not None and policy.condition == "none"
    if spec.is_job or not spec.replicas or is_never_restarted:
        return ""
    return (
        "it is restarted when it ends, like a server: a job needs replicas: 0 or "
        "restart_policy: {condition: none}"
    )
