"""Lists the networks of a service, and the names under which the cluster resolves it there."""

from collections.abc import Collection

from stack.compose.types import Compose, Service
from stack.translate.object_names import full_name, is_predefined


def networks_of(compose: Compose) -> set[str]:
    """Return the full names of a project's networks, without those that every engine has."""
    names = (full_name(compose.name, network) for network in compose.networks.values())
    return {name for name in names if not is_predefined(name)}


def joined_networks(compose: Compose, service: Service) -> set[str]:
    """Return those of `networks_of` that a service joins."""
    names = {full_name(compose.name, compose.networks[one.name]) for one in service.networks}
    return names & networks_of(compose)


def names_in(networks: Collection[str], compose: Compose, service: Service) -> set[str]:
    """Return the names of a service for a container in these networks."""
    names = set()
    for joined in service.networks:
        if full_name(compose.name, compose.networks[joined.name]) in networks:
            names |= {service.name, *joined.aliases, *container_names(compose, service)}
    return names


def container_names(compose: Compose, service: Service) -> set[str]:
    """Return the names that Compose gives to a service's containers and the cluster resolves."""
    names = {service.container_name} - {""}
    if service.deploy.mode != "replicated":
        return names
    replicas = service.deploy.replicas or 1
    names.update(f"{compose.name}-{service.name}-{slot + 1}" for slot in range(replicas))
    if replicas == 1 and service.deploy.endpoint_mode != "dnsrr":
        names.add(f"{compose.name}_{service.name}_1")  # that of Compose 1
    return names
