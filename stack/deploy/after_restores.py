"""Keeps commands from judging a restored service by what happened before its restore.

`stack wait` would fail for old crashes, and `way_back` would advise an image that cannot read the
restored data.
"""

from collections.abc import Iterable, Sequence

from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service, Task
from stack.engine_api.phrases import KEPT_AS_RESTORED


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
    client: EngineClient, services: Sequence[Service], specs: Sequence[Json]
) -> bool:
    """Whether `specs` have another image for a service whose volume was restored from a dump.

    The present image has written that volume's files, which an earlier one may not understand.
    """
    images = {spec["Name"]: _container(spec).get("Image") for spec in specs}
    mounted = set()
    for service in services:
        container = _container(service["Spec"])
        image = container.get("Image")
        if images.get(service["Spec"]["Name"], image) != image:
            mounted |= {mount.get("Source") for mount in container.get("Mounts") or ()}
    if not mounted:
        return False
    listed = client.volumes().get("Copies", ())
    return any(backups["Name"] in mounted and _is_from_dump(backups) for backups in listed)


def _container(spec: Json) -> Json:
    return dict(spec["TaskTemplate"].get("ContainerSpec") or {})


def _is_from_dump(backups: Json) -> bool:
    on_nodes = (*backups["Kept"], *backups.get("Older", ()))
    return any(kept["IsDump"] and KEPT_AS_RESTORED in kept.get("KeptAs", ()) for kept in on_nodes)
