"""Translates a service to the API's ``ServiceSpec``."""

from __future__ import annotations

from collections.abc import Sequence

from stack.compose.types import Compose, Deploy, Placement, Service
from stack.engine.payloads import Json
from stack.engine_api.host_paths import same_paths_labels
from stack.engine_api.well_known import IMAGE_LABEL
from stack.translate.container import container_spec
from stack.translate.endpoint import endpoint_spec
from stack.translate.extensions import extension_label
from stack.translate.json_members import filled, plain
from stack.translate.networks import attachments
from stack.translate.object_names import labelled, scoped


def service_spec(compose: Compose, service: Service, linked_as: Sequence[str] = ()) -> Json:
    """The body of ``POST /services/create``; `linked_as` are the names that links give it.

    ``docker stack deploy`` sends the same for what it knows of the same file.
    """
    deploy = service.deploy
    containers = (service, *(step.container for step in service.pre_start))
    same = (one.source for each in containers for one in each.mounts if one.is_same_on_all_nodes)
    spec = {
        "Name": scoped(compose.name, service.name),
        "Labels": {
            **labelled(compose.name, deploy.labels),
            IMAGE_LABEL: service.image,
            **extension_label(compose, service),
            **same_paths_labels(same),
        },
        "TaskTemplate": _task_template(compose, service, linked_as),
        "Mode": _mode(deploy),
        "EndpointSpec": endpoint_spec(service),
    }
    policies = {"UpdateConfig": deploy.update_config, "RollbackConfig": deploy.rollback_config}
    return plain(spec | filled(policies))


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
    given = {} if deploy.replicas is None else {"Replicas": deploy.replicas}
    match deploy.mode:
        case "global":
            return {"Global": {}}
        case "global-job":
            return {"GlobalJob": {}}
        case "replicated-job":
            names = ("MaxConcurrent", "TotalCompletions")
            return {"ReplicatedJob": {name: deploy.replicas for name in names if given}}
        case _:
            return {"Replicated": given}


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
