"""Turns the networks that projects share, or declare as external, into networks of the cluster.

Such a network belongs to no stack. Its label names the stacks that use it as if it were external,
so compose files that declare it as their own need no change.
"""

import contextlib
import json
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from stack.compose.loader import Loaded
from stack.compose.types import Ipam, IpamConfig, Network
from stack.console.command_context import print_warnings
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, stack_in
from stack.engine_api.port_limits import port_policy
from stack.engine_api.well_known import SHARED_BY_LABEL
from stack.errors import NotFound
from stack.features.migrate.facts import Facts
from stack.features.migrate.network_names import networks_of
from stack.hosts.host import Host
from stack.translate.networks import network_request
from stack.translate.object_names import full_name

# A service that has never run may name a network that does not exist.
_NETWORKS: Final = """
for name; do
    if docker network ls --format '{{.Name}}' | grep -qxF -- "$name"; then
        docker network inspect --format '{{json .}}' "$name"
    fi
done
"""


def read_shared_networks(host: Host, group: Sequence[Facts]) -> dict[str, Network]:
    """Return the shared networks of a group by name, with the settings that the cluster's get."""
    uses = Counter(name for facts in group for name in networks_of(facts.compose))
    names = [name for name in sorted(uses) if uses[name] > 1 or _declared(name, group) is None]
    lines = host.run(_NETWORKS, *names).splitlines() if names else ()
    return {
        shown["Name"]: _declared(shown["Name"], group) or _like_existing(shown, group)
        for shown in map(json.loads, lines)
    }


def network_obstacles(client: EngineClient | None, shared: Mapping[str, Network]) -> Iterator[str]:
    """Yield a line for each shared network that the cluster cannot get."""
    for name, network in shared.items():
        if client is not None and _of_cluster(client, name) is not None:
            yield (
                f"the cluster has a network {name} already: remove it with 'stack network rm"
                f" {name}', or give the projects' network another name"
            )
        elif network.driver not in {"", "overlay"}:
            yield (
                f"network {name} has the driver {network.driver}, and exists on this server only:"
                " put the services into a network with the driver bridge"
            )


def with_own_networks(loaded: Loaded, shared: Mapping[str, Network]) -> Loaded:
    """Return a project for a trial, with a network of its own in place of each shared one.

    The cluster's network cannot exist as long as the server has one of the same name.
    """
    networks = dict(loaded.compose.networks)
    for key, network in loaded.compose.networks.items():
        if wanted := shared.get(full_name(loaded.compose.name, network)):
            networks[key] = replace(wanted, key=key, name="")
    return replace(loaded, compose=replace(loaded.compose, networks=networks))


def create_networks(
    client: EngineClient, shared: Mapping[str, Network], group: Sequence[Facts]
) -> None:
    """Create the cluster's networks, once those of the server are gone.

    They are attachable only if the files say so, or Compose could start a second writer in them.
    """
    for name, network in shared.items():
        stacks = (one.compose.name for one in group if name in networks_of(one.compose))
        request = network_request("", replace(network, name=name))
        request["Labels"] = {**network.labels, SHARED_BY_LABEL: " ".join(stacks)}
        _, warnings = client.create_network(request)
        print_warnings(warnings)


def other_users(
    client: EngineClient, names: Iterable[str], projects: Collection[str]
) -> Iterator[str]:
    """Yield a line for each service outside of a group that has joined one of its networks."""
    networks = _created(client, names)
    for service in client.services() if networks else ():
        spec = service["Spec"]
        if stack_in(spec) in projects:
            continue
        for joined in spec["TaskTemplate"].get("Networks") or ():
            if name := networks.get(joined["Target"]):
                yield (
                    f"service {spec['Name']} has joined the network {name}, which Compose needs"
                    " back: take it out of that network, or go on with --finish"
                )


def remove_networks(client: EngineClient, names: Iterable[str]) -> None:
    """Remove what `create_networks` has made."""
    for network_id in _created(client, names):
        with contextlib.suppress(NotFound):
            client.remove_network(network_id)


def _declared(name: str, group: Sequence[Facts]) -> Network | None:
    """Return a network as a project describes it; None if it is external in all of them."""
    for facts in group:
        for network in facts.compose.networks.values():
            if full_name(facts.compose.name, network) == name and not network.external:
                return network
    return None


def _like_existing(shown: Json, group: Sequence[Facts]) -> Network:
    """Describe a network that was made by hand.

    It keeps the options that limit ports, and its subnets only for fixed addresses.
    """
    containers = (container for facts in group for container in facts.containers)
    endpoints = (container.networks.get(shown["Name"], {}) for container in containers)
    ranges = []
    if any(endpoint.get("IPAMConfig") for endpoint in endpoints):
        ranges = shown["IPAM"]["Config"]
    config = (
        IpamConfig(
            subnet=one["Subnet"], gateway=one.get("Gateway", ""), ip_range=one.get("IPRange", "")
        )
        for one in ranges
    )
    return Network(
        key=shown["Name"],
        driver="" if shown["Driver"] == "bridge" else shown["Driver"],
        internal=shown["Internal"],
        driver_opts=port_policy(shown["Options"], is_internal=shown["Internal"]).options,
        enable_ipv6=shown["EnableIPv6"] or None,
        ipam=Ipam(config=tuple(config)),
    )


def _of_cluster(client: EngineClient, name: str) -> Json | None:
    network = client.network(name, scope="swarm")  # which also takes the start of an ID
    return dict(network) if network is not None and network["Name"] == name else None


def _created(client: EngineClient, names: Iterable[str]) -> dict[str, str]:
    """Return by their IDs those of the named networks that a migration has made."""
    networks = filter(None, (_of_cluster(client, name) for name in names))
    return {one["Id"]: one["Name"] for one in networks if SHARED_BY_LABEL in (one["Labels"] or ())}
