"""Write the extension label of a service: its settings that the Engine API has no member for.

`stack.engine_api.extensions` describes the document and turns it into the label's text.
"""

from __future__ import annotations

from typing import Final, cast

from msgspec.structs import replace

from stack.compose.types import Compose, PreStart, Service
from stack.engine_api.extensions import (
    ContainerExtensions,
    Extensions,
    PreStartStep,
    PullPolicy,
    label_text,
)
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.translate.container import container_spec
from stack.translate.endpoint import port_settings
from stack.translate.json_members import filled, plain
from stack.translate.mounts import has_shared_volumes, is_shared_memory_mounted
from stack.translate.networks import network_settings
from stack.translate.object_names import scoped
from stack.translate.security import privileges

_PULL_POLICIES: Final = ("always", "missing", "never")


def extension_label(compose: Compose, service: Service) -> dict[str, str]:
    """Return the label, or nothing for a service without such settings."""
    policy = service.pull_policy if service.pull_policy in _PULL_POLICIES else ""
    document = Extensions(
        container=container_extensions(service),
        depends_on={scoped(compose.name, name): how for name, how in service.depends_on.items()},
        http=service.http,
        networks=network_settings(compose, service),
        ports=port_settings(service),
        post_start=service.post_start,
        pre_start=tuple(_step(compose, service, step) for step in service.pre_start),
        pre_stop=service.pre_stop,
        pull_policy=cast("PullPolicy", policy),
        schedule=service.schedule,
        shared_volumes=has_shared_volumes(compose, service),
    )
    text = label_text(document)
    return {EXTENSION_LABEL: text} if text else {}


_OF_THE_SERVICE: Final = ("Configs", "Env", "Healthcheck", "Secrets")


def _step(compose: Compose, service: Service, step: PreStart) -> PreStartStep:
    """Return a step as the difference to the container of its service."""
    container = step.container
    own, other = container_spec(compose, container), container_spec(compose, service)
    template = {
        "ContainerSpec": {
            name: own.get(name)
            for name in sorted(own.keys() | other.keys())
            if name not in _OF_THE_SERVICE and own.get(name) != other.get(name)
        },
        "LogDriver": plain(container.logging or {}) if container.logging != service.logging else {},
    }
    if limits := plain(container.deploy.limits or {}):
        template["Resources"] = {"Limits": plain(service.deploy.limits or {}) | limits}
    return PreStartStep(
        per_replica=step.per_replica,
        environment={
            name: value
            for name, value in container.environment.items()
            if service.environment.get(name) != value
        },
        template=plain(filled(template)),
        container=container_extensions(container),
    )


def container_extensions(service: Service) -> ContainerExtensions:
    """Return the container's settings without those that the Engine API can express."""
    container = service.container
    _, other_options = privileges(service.name, container.security_opt)
    shm_size = 0 if is_shared_memory_mounted(service) else container.shm_size
    return replace(container, security_opt=other_options, shm_size=shm_size)
