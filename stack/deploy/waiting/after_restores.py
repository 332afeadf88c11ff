"""Keeps commands from judging a restored service by what happened before its restore.

`stack wait` would fail for old crashes, and `way_back` would advise an image that cannot read the
restored data.
"""

import contextlib
from collections.abc import Iterable, Sequence

import msgspec

from stack.engine.payloads import Json, Service, Task
from stack.engine_api.backup_policy import policy_in


def failures_before_stops(tasks: Iterable[Task]) -> set[str]:
    """Return the IDs of the failed tasks whose slot the cluster has since stopped on purpose.

    A restore does that, and the next task starts with other data.
    """
    failed = set()
    stopped = set()
    for task in sorted(tasks, key=lambda task: task.get("CreatedAt", ""), reverse=True):
        slot = (task.get("ServiceID"), task.get("Slot") or task.get("NodeID"))
        state = task.get("Status", {}).get("State")
        if state == "shutdown":
            stopped.add(slot)
        elif state == "failed" and slot in stopped:
            failed.add(task["ID"])
    return failed


def changes_reader_of_dump(
    services: Sequence[Service], failed: Sequence[Service], specs: Sequence[Json]
) -> bool:
    """Whether `specs` give a service that can read dumps another image than it last ran with.

    It may have read a dump since, and an earlier image may not understand the files that this has
    made. A `failed` service last ran with its previous spec.
    """
    images = {spec["Name"]: _container(spec).get("Image") for spec in specs}
    failed_names = {service["Spec"]["Name"] for service in failed}
    for service in services:
        spec = service["Spec"]
        name = spec["Name"]
        last_run = service.get("PreviousSpec", spec) if name in failed_names else spec
        image = _container(last_run).get("Image")
        if images.get(name, image) != image and _reads_dumps(spec):
            return True
    return False


def _container(spec: Json) -> Json:
    return dict(spec["TaskTemplate"].get("ContainerSpec") or {})


def _reads_dumps(spec: Json) -> bool:
    for mount in _container(spec).get("Mounts") or ():
        with contextlib.suppress(msgspec.DecodeError):  # Docker Swarm stores any label
            if policy_in((mount.get("VolumeOptions") or {}).get("Labels")).restore:
                return True
    return False
