"""Validates what a service says of its storage: backups, sharing, paths and project files."""

from collections.abc import Iterator
from typing import Final

import msgspec

from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.services.service import ServiceSpec
from cluster.model.services.timetable import schedule_of
from cluster.model.tasks.volume_mounts import is_shared, limit_per_node, mounts_of
from cluster.model.volumes.volume import is_own
from cluster.rules.containers import CONTAINER
from cluster.rules.problem import Problem, shown
from cluster.rules.schedules import schedule_problems
from stack.engine_api.backup_policy import BACKUPS_LABEL, asks_for_backups, policy_in
from stack.engine_api.extensions import ContainerExtensions
from stack.engine_api.host_paths import SAME_PATHS_LABEL, normal_path, same_paths_in
from stack.engine_api.project_files import TARGETS
from stack.engine_api.well_known import SCRATCH, VOLUME_LABEL

_QUOTED_ERROR_CHARACTERS: Final = 100  # the decoder's error may repeat much of the label
_LONGEST_SHOWN_NAME: Final = 255  # the engine makes no volume with a longer name


def storage_problems(spec: ServiceSpec) -> Iterator[Problem]:
    """Yield what is wrong with the labels that say how the cluster treats a service's data."""
    yield from backup_problems(spec)
    for number, mount in enumerate(mounts_of(spec.task_template)):
        if not is_shared(mount):
            continue
        if text := _why_not_shareable(spec, mount):
            place = f"{CONTAINER}.Mounts[{number}].VolumeOptions.Labels.{VOLUME_LABEL}.shared"
            yield _of_volume(place, mount, text)
    try:
        same_paths_in(spec.labels)
    except msgspec.DecodeError:
        text = 'must be a JSON list of paths, such as ["/srv/media"]'
        yield Problem(f'Labels["{SAME_PATHS_LABEL}"]', text, "limit")


def project_problems(settings: ContainerExtensions, container: ContainerSpec) -> Iterator[Problem]:
    """Yield what is wrong with the files that a container is to get from its project."""
    archives = {one.file.name for one in container.secrets if one.file is not None}
    lacks = f"is not the target of a secret below {TARGETS}: deploy the stack from its files"
    targets = {normal_path(mount.target) for mount in container.mounts}
    for number, file in enumerate(settings.project_files):
        place = f"container.project_files[{number}]"
        target = normal_path(file.target)
        if file.archive not in archives or not file.archive.startswith(TARGETS):
            yield Problem(f"{place}.archive", f"{shown(file.archive)} {lacks}")
        if not file.target.startswith("/") or target == "/":
            yield Problem(
                f"{place}.target", f"{shown(file.target)} is not an absolute path below /"
            )
        elif target in targets:
            yield Problem(f"{place}.target", f"{shown(file.target)} has another mount: remove one")
        targets.add(target)
    volumes = {mount.source for mount in container.mounts if mount.type == "volume"} - {""}
    for number, fill in enumerate(settings.volume_fills):
        place = f"container.volume_fills[{number}]"
        if fill.archive and (fill.archive not in archives or not fill.archive.startswith(TARGETS)):
            yield Problem(f"{place}.archive", f"{shown(fill.archive)} {lacks}")
        if fill.volume not in volumes:
            text = f"{shown(fill.volume)} is not mounted: change the compose file, and deploy it"
            yield Problem(f"{place}.volume", text)


def _why_not_shareable(spec: ServiceSpec, mount: Mount) -> str:
    """Return why the tasks of a service cannot share a volume on one node; "" if they can."""
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    if not mount.source or any(part in mount.source for part in (".Node.", ".Task.")):
        return "only a volume with one name for all tasks can be shared: give it such a name"
    if driver is not None and not is_own(driver.name, driver.options):
        return "the volume has its own driver or device, which decides who sees it: remove shared"
    if spec.is_global:
        return (
            f"service {spec.name} is global, and a shared volume is on one node: run it with"
            " replicas, or give it a volume that is not shared"
        )
    if limit := limit_per_node(spec):
        return (
            f"all tasks of service {spec.name} run on the node of this volume, which {limit} does"
            " not allow: remove that setting"
        )
    return ""


def backup_problems(spec: ServiceSpec) -> Iterator[Problem]:
    """Yield what keeps the volumes of a service from getting their backups."""
    for number, mount in enumerate(mounts_of(spec.task_template)):
        if mount.volume_options and asks_for_backups(mount.volume_options.labels):
            place = f"{CONTAINER}.Mounts[{number}].VolumeOptions.Labels.{BACKUPS_LABEL}"
            yield from (Problem(place + key, text, "limit") for key, text in _of_policy(mount))
            if text := _why_no_backups(spec, mount):
                yield _of_volume(place, mount, text)


def _of_volume(place: str, mount: Mount, text: str) -> Problem:
    """Return a problem whose error names the volume, for commands that have no compose file."""
    volume = mount.source[:_LONGEST_SHOWN_NAME] or f"at {shown(mount.target)}"
    return Problem(place, text, "limit", message=f"volume {volume}: {text}")


def _of_policy(mount: Mount) -> Iterator[tuple[str, str]]:
    """Yield each problem with its key, such as ".every", or "" if it is about the whole policy."""
    assert mount.volume_options is not None
    labels = mount.volume_options.labels or {}
    try:
        policy = policy_in(labels)
        yield from ((f".{key}", text) for key, text in policy.problems())
        if policy.verify_at != type(policy)().verify_at:
            yield from (
                (".verify_at", one.text) for one in schedule_problems(policy.verify_at or "?")
            )
    except msgspec.DecodeError as error:
        reason = str(error)[:_QUOTED_ERROR_CHARACTERS]
        yield "", f'is not of the form {{"copies": 1, "every_s": 900}}: {reason}'


def _why_no_backups(spec: ServiceSpec, mount: Mount) -> str:
    """Return why a volume of this service cannot have backups; "" if it can."""
    assert mount.volume_options is not None
    labels = mount.volume_options.labels or {}
    driver = mount.volume_options.driver_config
    if not mount.source or ".Node." in mount.source or ".Task.ID" in mount.source:
        return "only a volume with a fixed name gets backups: give it one"
    if ".Task.Slot" in mount.source and (spec.is_job or schedule_of(spec.labels)):
        return "the tasks of a job have no fixed slot: run one task, and give the volume a name"
    if labels.get(VOLUME_LABEL) == SCRATCH:
        return "a scratch volume has no data to keep: leave out scratch or backups"
    if driver is not None and not is_own(driver.name, driver.options):
        return "the volume has its own driver or device: back up the underlying storage"
    if spec.is_global:
        return f"service {spec.name} is global, and has a volume of this name on each node"
    return ""
