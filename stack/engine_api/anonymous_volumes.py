"""Names the volumes that keep what a service writes to an anonymous volume or an image's VOLUME.

In place of a new anonymous volume, a node mounts a volume that is named after the service, the slot
and the path. So the next task of the slot finds the data again.
"""

import re
from collections.abc import Mapping
from typing import Final
lazy import hashlib  # loads OpenSSL, and most commands only read such names

from stack.engine_api.well_known import NAMESPACE_LABEL

SERVICE_LABEL: Final = "com.stackyard.anonymous.service"
TARGET_LABEL: Final = "com.stackyard.anonymous.target"
SLOT_LABEL: Final = "com.stackyard.anonymous.slot"
"""On such a volume: the service's full name, the path in the container, and the slot."""

UNADOPTED_LABEL: Final = "com.stackyard.anonymous.unadopted"
"""In a node's report of such a volume: its files are still in the engine's own anonymous volume.

A container still runs with that anonymous volume. The named volume gets the
files when the container stops, so until then it cannot be saved, backed up or moved.
"""

KEEPS_LABEL: Final = "com.stackyard.anonymous.kept"
"""Marks a task of a service that ``stack`` has deployed, whose replicas keep their host names.

The leader adds it to the service's labels when it sends the task to a node, so no spec and no
stored task has it.
"""

THROWAWAY_LABEL: Final = "com.stackyard.anonymous.throwaway"
"""Among the service's labels, marks a restore test's task, which must not get a slot's data."""

_READABLE_LETTERS: Final = 40
_DIGITS: Final = 6


def keeps_anonymous(service_labels: Mapping[str, str] | None) -> bool:
    """Whether a task that a node was sent gets the volumes of its slot."""
    return is_deployed(service_labels) or THROWAWAY_LABEL not in (service_labels or ())


def is_deployed(service_labels: Mapping[str, str] | None) -> bool:
    """Whether a task that a node was sent is of a service that ``stack`` has deployed."""
    return KEEPS_LABEL in (service_labels or ())


def anonymous_name(service: str, slot: int | str, target: str) -> str:
    """Return a name such as ``shop_db.1-data-db-3fa2c1``; a global service has the slot 0."""
    readable = "-".join(re.findall(r"[A-Za-z0-9]+", target))[-_READABLE_LETTERS:]
    digest = hashlib.sha256(target.encode(errors="replace")).hexdigest()[:_DIGITS]
    return f"{service}.{slot}-{readable}-{digest}"


def anonymous_labels(stack: str, service: str, slot: int, target: str) -> dict[str, str]:
    """Return the labels of such a volume."""
    return {
        NAMESPACE_LABEL: stack,
        SERVICE_LABEL: service,
        SLOT_LABEL: str(slot),
        TARGET_LABEL: target,
    }


def is_anonymous(name: str, labels: Mapping[str, str] | None) -> bool:
    """Whether a volume stands in for an anonymous one.

    The name must fit the labels, because a compose file can give these labels to any volume.
    """
    if not labels or SERVICE_LABEL not in labels:
        return False
    slot = labels.get(SLOT_LABEL, "")
    target = labels.get(TARGET_LABEL, "")
    return name == anonymous_name(labels[SERVICE_LABEL], slot, target)
