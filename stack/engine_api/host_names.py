"""Defines what a migration and the cluster share about the host names of replicas.

`cluster.model.tasks.host_names` says which replicas keep their host name.
"""

import hashlib
import re
from typing import Final

from stack.engine_api.volume_markers import HOST_NAME_PREFIX

MIGRATED_LABEL: Final = "com.stackyard.migrated-host-names"
"""On a new service: the host names of Compose's containers, as in "1=3fa2c1d09b7e 2=…".

The leader stores the names with the service and drops the label, so no stored spec has it.
"""


READABLE_LETTERS: Final = 30
DIGEST_DIGITS: Final = 6
_ATTRIBUTE_DIGITS: Final = 8

_GENERATED: Final = re.compile(
    f"[0-9a-f]{{12}}|[a-z0-9-]{{1,{READABLE_LETTERS}}}-[0-9a-f]{{{DIGEST_DIGITS}}}"
)


def record_attribute(service: str, place: str) -> str:
    """Return the attribute with the host name of a replica; `place` is its slot, or its node."""
    digest = hashlib.sha256(f"{service} {place}".encode(errors="replace")).hexdigest()
    return HOST_NAME_PREFIX + digest[:_ATTRIBUTE_DIGITS]


def is_generated(name: str) -> bool:
    """Whether a host name is a short container ID, or has the form of the cluster's own names.

    No other name is inherited. Containers can write the records, and must not become ``db`` so.
    """
    return _GENERATED.fullmatch(name) is not None
