"""Decides where a container gets a volume of its slot in place of an anonymous one.

`slot_volumes` calls it with the request that `create_payload` has made. All functions are pure.
"""

import posixpath
from collections.abc import Iterable, Mapping

from cluster.model.spec_struct import Json
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.well_known import SCRATCH, VOLUME_LABEL


def slot_targets(host: Json, image_targets: Iterable[str]) -> list[str]:
    """Return the paths at which the engine would make anonymous volumes whose data is to be kept.

    `host` is a container's ``HostConfig``, and `image_targets` are the VOLUMEs of its image.
    """
    mounts = host.get("Mounts") or ()
    anonymous = {normal_path(one["Target"]) for one in mounts if _is_kept(one)}
    taken = {normal_path(one["Target"]) for one in mounts if not _is_kept(one)}
    taken.update(map(normal_path, host.get("Tmpfs") or ()))
    # The engine would mount a relative VOLUME a second time, beside the volume at its place.
    of_image = {normal_path(one) for one in image_targets if one.startswith("/")}
    return sorted((anonymous | of_image) - taken)


def with_slot_volumes(payload: Json, task: Task, slots: Mapping[str, int]) -> Json:
    """Return a create request that mounts a slot's volume at each target; `slots` is by target.

    The engine copies nothing into these: the former task may still use them.
    """
    host = payload["HostConfig"]
    mounts = [one for one in host.get("Mounts") or () if normal_path(one["Target"]) not in slots]
    for target, slot in slots.items():
        options = {"NoCopy": True, "Labels": slot_labels(task, slot, target)}
        name = anonymous_name(task.service_name, slot, target)
        mounts.append(
            {"Type": "volume", "Source": name, "Target": target, "VolumeOptions": options}
        )
    return {**payload, "HostConfig": {**host, "Mounts": mounts}} if slots else payload


def slot_labels(task: Task, slot: int, target: str) -> dict[str, str]:
    """Return the labels of a slot's volume."""
    return anonymous_labels(stack_of(task.service_labels), task.service_name, slot, target)


def possible_slots(task: Task) -> tuple[int, ...]:
    """Return the slots whose volumes a task may have.

    A task of ``stack run`` does not know whether its service is global, which would mean slot 0.
    """
    return (task.slot, 0) if task.one_off else (task.slot,)


def slot_volumes_of(task: Task, container: Json) -> dict[str, str]:
    """Return the names of the slot's volumes in an inspected container, by their targets."""
    return {
        one["Destination"]: one["Name"]
        for one in container["Mounts"] or ()
        for slot in possible_slots(task)
        if one.get("Name") == anonymous_name(task.service_name, slot, one["Destination"])
    }


def uncopied_targets(task: Task) -> frozenset[str]:
    """Return the targets of the mounts that ask to begin without the image's files."""
    mounts = task.spec.container.mounts
    asking = (one for one in mounts if one.volume_options and one.volume_options.no_copy)
    return frozenset(normal_path(one.target) for one in asking)


def mount_points(container: Json, target: str) -> frozenset[str]:
    """Return what the engine may create in the volume at `target` to start an inspected container.

    The paths are relative to the volume, and the directories above each are among them.
    """
    places = [one["Destination"] for one in container["Mounts"] or ()]
    places.extend(container["HostConfig"].get("Tmpfs") or ())
    places.append(container["Config"].get("WorkingDir") or "/")
    found = set()
    for place in map(normal_path, places):
        path = posixpath.relpath(place, target) if is_within(place, target) else "."
        while path not in (".", ""):
            found.add(path)
            path = posixpath.dirname(path)
    return frozenset(found)


def _is_kept(mount: Json) -> bool:
    """Whether a mount is of an anonymous volume that may get data, in the engine's directory."""
    if mount["Type"] != "volume" or mount.get("Source") or mount.get("ReadOnly"):
        return False
    options = mount.get("VolumeOptions") or {}
    is_scratch = (options.get("Labels") or {}).get(VOLUME_LABEL) == SCRATCH
    return not (is_scratch or options.get("DriverConfig") or options.get("Subpath"))
