"""Says which replicas keep their host name, and makes the first name of such a replica.

Programs such as RabbitMQ file their data under the host name. So a replica with data keeps its
name, if ``stack`` has deployed its service. The name is recorded with the data
(`cluster.executor.host_names`), and the leader knows the last one (`cluster.locality.host_names`).
"""

import hashlib
import re
from collections.abc import Iterator

from msgspec.structs import replace

from cluster.model.services.container import Mount
from cluster.model.services.service import Service, ServiceSpec, TaskSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of, is_step
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import is_temporary, mounts_of
from stack.engine_api.host_names import (
    DIGEST_DIGITS,
    MIGRATED_LABEL,
    READABLE_LETTERS,
    is_generated,
)
from stack.engine_api.host_paths import may_hold_data, normal_path


def may_keep_host_name(task: Task) -> bool:
    """Whether a task is a replica whose host name the cluster may choose.

    A container with the engine's socket is left out. Such programs ask the engine about their own
    container by their host name, which therefore has to be the container's ID.
    """
    spec = task.spec
    if task.one_off or task.is_of_job or is_step(task.id) or spec.container.hostname:
        return False
    is_in_host_network = any(network.target == "host" for network in spec.networks)
    has_name_of_host = is_in_host_network or extensions_of(spec).container.uts == "host"
    has_socket = any(mount.source.endswith("/docker.sock") for mount in mounts_of(spec))
    return not (has_name_of_host or has_socket)


def data_mounts(spec: TaskSpec) -> Iterator[Mount]:
    """Yield the named volumes and the paths in which a container may keep data."""
    for mount in mounts_of(spec):
        is_volume = mount.type == "volume" and not is_temporary(mount)
        is_path = mount.type == "bind" and may_hold_data(normal_path(mount.source))
        if mount.source and not mount.read_only and (is_volume or is_path):
            yield mount


def first_host_name(task: Task) -> str:
    """Return a name such as ``db-1-3fa2c1``, for a replica that inherits none.

    It differs from `compose_name` on purpose. A copy of the data takes the host name into another
    stack, whose container would then answer to a name that users have in their settings.
    """
    return _first_host_name(short_service_name(task), task.slot, task.name)


def compose_name(task: Task) -> str:
    """Return the name of a replica's container under Compose, such as ``shop-db-1``."""
    return _compose_name(stack_of(task.service_labels), short_service_name(task), task.slot)


def names_of_slot(spec: ServiceSpec, slot: int) -> tuple[str, str]:
    """Return the `compose_name` and the `first_host_name` that the tasks of a slot will have."""
    stack = stack_of(spec.labels)
    name = spec.name.removeprefix(f"{stack}_")
    return _compose_name(stack, name, slot), _first_host_name(name, slot, f"{spec.name}.{slot}")


def names_of_only_replica(spec: ServiceSpec, network_id: str) -> tuple[str, ...]:
    """Return the names that Compose 2 and Compose 1 give to the container of a single replica.

    They lead where the service's name does. nginx looks a name up only when it starts, and the
    address of a task that starts first changes with each restart.
    """
    stack = stack_of(spec.labels)
    is_joined = any(joined.target == network_id for joined in spec.task_template.networks)
    if not (stack and is_joined and spec.has_one_replica):
        return ()
    name = spec.name.removeprefix(f"{stack}_")
    return _compose_name(stack, name, 1), f"{stack}_{name}_1"


def short_service_name(task: Task) -> str:
    """Return the name that a task's service has in the compose file."""
    return task.service_name.removeprefix(f"{stack_of(task.service_labels)}_")


def with_migrated_names(service: Service) -> Service:
    """Return a service whose `MIGRATED_LABEL`, if it has one, has become its `host_names`."""
    if MIGRATED_LABEL not in (service.spec.labels or ()):
        return service
    labels = dict(service.spec.labels)
    pairs = (word.partition("=") for word in labels.pop(MIGRATED_LABEL).split())
    slots = {str(slot) for slot in range(1, service.spec.replicas_when_started + 1)}
    names = {slot: name for slot, _, name in pairs if slot in slots and is_generated(name)}
    return replace(service, spec=replace(service.spec, labels=labels), host_names=names)


def _first_host_name(service: str, slot: int, task_name: str) -> str:
    words = re.findall("[a-z0-9]+", f"{service} {slot}".lower())
    readable = "-".join(words)[-READABLE_LETTERS:].lstrip("-")
    return f"{readable}-{hashlib.sha256(task_name.encode()).hexdigest()[:DIGEST_DIGITS]}"


def _compose_name(stack: str, service: str, slot: int) -> str:
    return f"{stack}-{service}-{slot}"
