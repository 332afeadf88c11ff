"""Keeps `way_back` from advising an image that cannot read the data of a restore."""

import contextlib
from collections.abc import Sequence

import msgspec

from stack.engine.payloads import Json, Service
from stack.engine_api.backup_policy import policy_in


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
