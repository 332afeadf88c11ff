"""Validates the backup policies of a service's volumes."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from cluster.model.container import Mount
from cluster.model.service import ServiceSpec
from cluster.model.timetable import schedule_of
from cluster.model.volume import is_own
from cluster.rules.containers import CONTAINER
from cluster.rules.problem import Problem
from cluster.rules.schedules import schedule_problems
from stack.engine_api.backup_policy import BACKUPS_LABEL, policy_in
from stack.engine_api.well_known import SCRATCH, VOLUME_LABEL


def backup_problems(spec: ServiceSpec) -> Iterator[Problem]:
    """Yield what keeps the volumes of a service from getting their backups."""
    container = spec.task_template.container_spec
    for number, mount in enumerate(container.mounts if container is not None else ()):
        if mount.volume_options is not None and BACKUPS_LABEL in (
            mount.volume_options.labels or ()
        ):
            place = f"{CONTAINER}.Mounts[{number}].VolumeOptions.Labels.{BACKUPS_LABEL}"
            yield from (Problem(place + key, text, "limit") for key, text in _of_mount(spec, mount))


def _of_mount(spec: ServiceSpec, mount: Mount) -> Iterator[tuple[str, str]]:
    """Yield each problem with its key, such as ".every", or "" if it is about the whole policy."""
    assert mount.volume_options is not None
    labels, driver = mount.volume_options.labels or {}, mount.volume_options.driver_config
    try:
        policy = policy_in(labels)
        yield from ((f".{key}", text) for key, text in policy.problems())
        if policy.verify_at != type(policy)().verify_at:
            yield from (
                (".verify_at", one.text) for one in schedule_problems(policy.verify_at or "?")
            )
    except msgspec.DecodeError as error:
        yield "", f'is not of the form {{"copies": 1, "every_s": 900}}: {str(error)[:100]}'
    tasks = spec.total_completions if spec.is_job else spec.replicas
    if not mount.source or ".Node." in mount.source or ".Task.ID" in mount.source:
        yield "", "only a volume with a lasting name gets backups: give it one"
    elif ".Task.Slot" in mount.source and (spec.is_job or schedule_of(spec.labels)):
        yield (
            "",
            "the tasks of a job have no lasting slot: run one task, and give the volume a name",
        )
    elif labels.get(VOLUME_LABEL) == SCRATCH:
        yield "", "a scratch volume has no data to keep: leave out scratch or backups"
    elif driver is not None and not is_own(driver.name, driver.options):
        yield "", "the volume has its own driver or device: back up the data where that keeps it"
    elif spec.is_global or (tasks > 1 and ".Task.Slot" not in mount.source):
        text = f"service {spec.name} has a volume of this name on each of its nodes: run one task,"
        yield "", text + " or give each a volume of its own, with {{.Task.Slot}} in the name"
