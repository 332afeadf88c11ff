"""Gives the replicas of a migrated project the host names of Compose's containers, on the server.

Programs such as RabbitMQ find their data only under the host name with which they have written it.
"""

import contextlib
import os
from copy import deepcopy
from pathlib import Path

import msgspec

from stack.engine.connection import Connection
from stack.engine_api.host_names import MIGRATED_LABEL, is_generated
from stack.engine_api.volume_markers import HOST_NAME_PREFIX
from stack.features.migrate.anonymous_data import directory_of
from stack.features.migrate.facts import Facts
from stack.translate.stack_spec import StackSpec


def with_host_names(wanted: StackSpec, facts: Facts) -> StackSpec:
    """Return a stack whose services tell the cluster the names that the engine has generated."""
    specs = deepcopy(wanted.services)
    for spec in specs:
        containers = facts.containers_of(spec["Name"].removeprefix(f"{facts.compose.name}_"))
        names = enumerate((facts.settings[container.id].hostname for container in containers), 1)
        if pairs := [f"{slot}={name}" for slot, name in names if is_generated(name)]:
            spec["Labels"] = {**spec["Labels"], MIGRATED_LABEL: " ".join(pairs)}
    return msgspec.structs.replace(wanted, services=specs)


def forget_recorded_names(engine: Connection, facts: Facts) -> None:
    """Remove the names that an undone migration has left with the data.

    Compose may have replaced its containers since, and a recorded name would outrank theirs.
    """
    mounts = (mount for container in facts.containers for mount in container.mounts)
    for mount in (one for one in mounts if one.is_written):
        directory = directory_of(engine, mount.source) if mount.is_volume else Path(mount.source)
        if directory is not None:
            with contextlib.suppress(OSError):  # its file system has no attributes
                _remove_records(directory)


def _remove_records(directory: Path) -> None:
    for attribute in os.listxattr(directory):
        if attribute.startswith(HOST_NAME_PREFIX):
            os.removexattr(directory, attribute)
