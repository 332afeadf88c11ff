"""Translates a service to the API's ``ServiceSpec``.

Settings that have no member there go into the label that `stack.engine_api.extensions` describes.
"""

from collections.abc import Sequence
from typing import Final, cast

from msgspec.structs import replace

from stack.compose.types import Compose, Deploy, Placement, PreStart, Service
from stack.engine.payloads import Json
from stack.engine_api import extensions
from stack.engine_api.host_paths import same_paths_labels
from stack.engine_api.well_known import (
    CONTAINER_NAME_LABEL,
    EARLY_CHECKS_LABEL,
    EXTENSION_LABEL,
    IMAGE_LABEL,
)
from stack.translate.braces import as_sent, with_changed_values
from stack.translate.container import container_spec
from stack.translate.json_members import filled, plain
from stack.translate.mounts import has_shared_volumes, is_shared_memory_mounted
from stack.translate.networks import attachments, endpoint_spec, network_settings, port_settings
from stack.translate.object_names import labelled, scoped
from stack.translate.preparation import is_one
from stack.translate.security import privileges
from stack.translate.volume_policies import defaults_label

_PULL_POLICIES: Final = ("always", "missing", "never")


def service_spec(compose: Compose, service: Service, linked_as: Sequence[str] = ()) -> Json:
    """The body of ``POST /services/create``; `linked_as` are the names that links give it.

    ``docker stack deploy`` sends the same for what it knows of the same file.
    """
    deploy = service.deploy
    spec = {
        "Name": scoped(compose.name, service.name),
        "Labels": _labels(compose, service),
        "TaskTemplate": _task_template(compose, service, linked_as),
        "Mode": _mode(deploy),
        "EndpointSpec": endpoint_spec(service),
    }
    policies = {"UpdateConfig": deploy.update_config, "RollbackConfig": deploy.rollback_config}
    return with_changed_values(plain(spec | filled(policies)), as_sent)


def _labels(compose: Compose, service: Service) -> dict[str, str]:
    labels = labelled(compose.name, service.deploy.labels)
    labels[IMAGE_LABEL] = service.image
    labels |= _extension_label(compose, service)
    labels |= defaults_label(compose, service)
    if not service.early_checks:
        labels[EARLY_CHECKS_LABEL] = "false"
    if service.container_name and is_one(service):
        labels[CONTAINER_NAME_LABEL] = service.container_name
    containers = (service, *(step.container for step in service.pre_start))
    mounts = (mount for container in containers for mount in container.mounts)
    return labels | same_paths_labels(
        mount.source for mount in mounts if mount.is_same_on_all_nodes
    )


def _task_template(compose: Compose, service: Service, linked_as: Sequence[str]) -> Json:
    deploy = service.deploy
    template = {
        "ContainerSpec": container_spec(compose, service),
        "Resources": filled({"Limits": deploy.limits, "Reservations": deploy.reservations}),
        "Placement": _placement(deploy.placement, service.platform),
        "Networks": attachments(compose, service, linked_as),
        "ForceUpdate": 0,
    }
    return template | filled({"RestartPolicy": deploy.restart_policy, "LogDriver": service.logging})


def _mode(deploy: Deploy) -> Json:
    replicas = deploy.replicas
    match deploy.mode:
        case "global":
            return {"Global": {}}
        case "global-job":
            return {"GlobalJob": {}}
        case "replicated-job":
            counts = {"MaxConcurrent": replicas, "TotalCompletions": replicas}
            return {"ReplicatedJob": {} if replicas is None else counts}
        case _:
            return {"Replicated": {} if replicas is None else {"Replicas": replicas}}


def _placement(placement: Placement, platform: str) -> Json:
    spread = [{"Spread": {"SpreadDescriptor": label}} for label in placement.spread_over]
    return filled(
        {
            "Constraints": placement.constraints,
            "Preferences": spread,
            "MaxReplicas": placement.max_replicas_per_node,
            "Platforms": [_platform(platform)] if platform else [],
        }
    )


def _platform(text: str) -> Json:
    """``linux/arm64/v8``; nodes do not report variants, so that part is left out."""
    system, _, rest = text.partition("/")
    return filled({"Architecture": rest.partition("/")[0], "OS": system})


def _extension_label(compose: Compose, service: Service) -> dict[str, str]:
    """Return the label with the settings that the API has no member for; {} if there are none."""
    policy = service.pull_policy if service.pull_policy in _PULL_POLICIES else ""
    document = extensions.Extensions(
        container=_container_extensions(service),
        depends_on={scoped(compose.name, name): how for name, how in service.depends_on.items()},
        http=service.http,
        networks=network_settings(compose, service),
        ports=port_settings(service),
        post_start=service.post_start,
        pre_start=tuple(_step(compose, service, step) for step in service.pre_start),
        pre_stop=service.pre_stop,
        pull_policy=cast("extensions.PullPolicy", policy),
        schedule=service.schedule,
        shared_volumes=has_shared_volumes(compose, service),
        time_limit_ns=service.time_limit_ns,
    )
    text = extensions.label_text(document)
    return {EXTENSION_LABEL: text} if text else {}


_OF_THE_SERVICE: Final = ("Configs", "Env", "Healthcheck", "Secrets")
"""Members that a ``pre_start`` step inherits from its service; its variables are sent apart."""


def _step(compose: Compose, service: Service, step: PreStart) -> extensions.PreStartStep:
    """Return a ``pre_start`` step as its difference from the service's container."""
    container = step.container
    own = container_spec(compose, container)
    other = container_spec(compose, service)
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
    return extensions.PreStartStep(
        per_replica=step.per_replica,
        environment={
            name: value
            for name, value in container.environment.items()
            if service.environment.get(name) != value
        },
        template=plain(filled(template)),
        container=_container_extensions(container),
    )


def _container_extensions(service: Service) -> extensions.ContainerExtensions:
    """Return the container's settings without those that the Engine API can express."""
    container = service.container
    _, other_options = privileges(service.name, container.security_opt)
    shm_size = 0 if is_shared_memory_mounted(service) else container.shm_size
    return replace(container, security_opt=other_options, shm_size=shm_size)
