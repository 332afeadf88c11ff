"""Names the keys of a user's compose files that the `compose_file` lacks, for `report`."""

from collections.abc import Iterator
from typing import Final

from stack.engine_api.well_known import CONTAINER_NAME_LABEL
from stack.features.migrate.departure import compose_file
from stack.features.migrate.departure.plan import StackPlan
from stack.features.migrate.departure.replicas import Replica
from stack.translate.json_members import member_at
from stack.translate.service_to_compose import beyond_the_api, service_entry

NOT_STORED: Final = (
    "compose.yaml has only the effect of include, extends, env_file, label_file and links",
    "compose.yaml has no build, profiles, platform or bind.selinux, and unless-stopped for always",
    "compose.yaml takes all secrets and configs from files, which have their owners and modes",
)
"""The cluster cannot tell whether a stack's files had any of this."""

_OF_A_CLUSTER: Final = (
    "deploy.endpoint_mode",
    "deploy.mode",
    "deploy.placement",
    "deploy.resources.reservations.cpus",
    "deploy.resources.reservations.generic_resources",
    "deploy.restart_policy.delay",
    "deploy.restart_policy.window",
    "deploy.rollback_config",
    "deploy.update_config",
)


def lost_keys(plan: StackPlan, replica: Replica) -> Iterator[str]:
    """Yield sentences on the keys of a service that do not return."""
    name = replica.name
    entry, _ = service_entry(replica.spec)
    keys = [key for key in _OF_A_CLUSTER if member_at(entry, key)]
    if any("name" in port for port in entry.get("ports", ())):
        keys.append("ports.name")
    if member_at(entry, "healthcheck.start_interval") and not compose_file.has_start_interval(plan):
        keys.append("healthcheck.start_interval")
    if entry.get("pull_policy") not in {None, compose_file.pull_policy(plan, replica)}:
        keys.append("pull_policy")
    if any(step.get("per_replica") for step in beyond_the_api(replica.spec).get("pre_start", ())):
        keys.append("pre_start.per_replica")
    if keys:
        yield f"{name} loses the keys that Compose cannot apply: {', '.join(keys)}"
    wanted = replica.spec["Labels"].get(CONTAINER_NAME_LABEL)
    if wanted and not plan.container_name(replica):
        yield f"{name} loses its container_name {wanted}, as several containers would have it"
    elif alias := "" if wanted else _next_alias(plan, replica):
        yield f"if {alias} was the container_name of {name}, add that key: it returns as an alias"
    for network, _ in plan.networks_of(replica):
        for option in compose_file.opening_options(network):
            yield f"network {network['Name']} loses {option}, which would open unpublished ports"


def _next_alias(plan: StackPlan, replica: Replica) -> str:
    """Return the alias after a service's name, where 0.7.0 has stored a container_name."""
    for _, attachment in plan.networks_of(replica):
        aliases = attachment.get("Aliases") or []
        if replica.short_name in aliases[:-1]:
            return str(aliases[aliases.index(replica.short_name) + 1])
    return ""
