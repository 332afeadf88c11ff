"""Names the volumes that keep what a service writes to an anonymous volume or an image's VOLUME.

A node mounts such a volume in place of a new anonymous one, so the next task of the slot finds it.
"""

import hashlib
import re
from typing import Final

SERVICE_LABEL: Final = "com.stackyard.anonymous.service"
TARGET_LABEL: Final = "com.stackyard.anonymous.target"
SLOT_LABEL: Final = "com.stackyard.anonymous.slot"
"""On such a volume: the service's full name, the path in the container, and the slot."""

_READABLE_LETTERS: Final = 40
_DIGITS: Final = 6


def anonymous_name(service: str, slot: int | str, target: str) -> str:
    """Return a name such as ``shop_db.1-data-db-3fa2c1``; a global service has the slot 0."""
    readable = "-".join(re.findall(r"[A-Za-z0-9]+", target))[-_READABLE_LETTERS:]
    digest = hashlib.sha256(target.encode(errors="replace")).hexdigest()[:_DIGITS]
    return f"{service}.{slot}-{readable}-{digest}"
