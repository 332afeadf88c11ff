"""Builds two requests to the engine: to create a cluster's network, and to connect a task to it.

`engine_networks` sends the first. `container` sends the second, for the first network as a part of
the container-create request. The engine's driver for these networks is ``stack-netd``, the node's
network process. As it resolves names, aliases are left out, and the engine manages no addresses:
the address is an option of the endpoint.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from cluster.executor.payloads.create_payload import CLUSTER_LABEL, driver_options
from cluster.model.ids import ClusterId
from cluster.model.networks import network_view
from cluster.model.networks.dns_search import EngineResolver, with_search_domain
from cluster.model.networks.encryption import is_encrypted
from cluster.model.networks.ipv6_endpoint import ipv6_options, resolver_address
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.spec_struct import Json, kept
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from stack.engine_api.well_known import PREDEFINED_NETWORKS

_FORWARDS_WITHOUT_GATEWAY_SINCE: Final = (1, 46)  # Docker Engine 27


class JoinedNetwork(NamedTuple):
    """A network of a task, its name on the node's engine, and the service's driver options."""

    attachment: NetworkAttachment
    network: network_view.NetworkView
    is_ingress: bool
    engine_name: str
    options: Mapping[str, str] = {}
    address6: str = ""  # if the service names it
    api_version: tuple[int, int] = (0, 0)  # of the engine
    links: tuple[str, ...] = ()  # see `reserved_names`
    task_id: str = ""


def network_request(network: network_view.NetworkView, cluster_id: ClusterId) -> Json:
    """Return the body of ``POST /networks/create`` for a network of the cluster."""
    labels: dict[str, str] = {CLUSTER_LABEL: cluster_id}
    if stack := stack_of(network.labels):
        labels[network_view.STACK_LABEL] = stack
    return {
        "Name": network.name,
        "Driver": network_view.DRIVER_NAME,
        "Internal": network.is_internal,
        "IPAM": {"Driver": "null"},
        "Options": {network_view.NETWORK_OPTION: network.id},
        "Labels": labels,
    }


def endpoint_settings(joined: JoinedNetwork) -> Json:
    """Return the ``EndpointSettings`` of a task in one of its networks."""
    options = {**joined.options, network_view.ADDRESS_OPTION: joined.attachment.address}
    if joined.task_id:
        options[network_view.TASK_OPTION] = joined.task_id
    if joined.is_ingress:
        options[network_view.GATEWAY_OPTION] = "1"
        own = joined.attachment.address.partition("/")[0]
        subnet = joined.network.ipv6
        if subnet and any(task.address == own and task.address6 for task in joined.network.tasks):
            options[network_view.ADDRESS6_OPTION] = subnet.with_length(subnet.address_of(own))
    else:
        ipv6 = joined.network.ipv6
        ipv4 = joined.attachment.address
        options |= ipv6_options(ipv6, ipv4, joined.address6, joined.api_version)
    return kept(DriverOpts=options, Links=list(joined.links))


def without_ingress(task: Task, networks: Sequence[JoinedNetwork]) -> list[JoinedNetwork]:
    """Let the router of one of a task's own networks hold its ingress addresses, if one can.

    The engine adds its bridge to a container whose gateway is in an internal network, unless all
    its networks are internal. It also tells the driver of such a network of no ports in mode host.
    """
    own = [joined for joined in networks if not joined.is_ingress]
    ingress = next((joined for joined in networks if joined.is_ingress), None)
    if ingress is None:
        return own
    ports = task.endpoint_spec.ports if task.endpoint_spec else ()
    suitable = [joined for joined in own if not joined.network.is_internal]
    if not suitable and all(port.publish_mode != "host" for port in ports):
        suitable = own
    suitable = [joined for joined in suitable if joined.network.has_ipv4]
    options = {
        network_view.GATEWAY_OPTION: "1",
        network_view.INGRESS_OPTION: ingress.attachment.address,
    }
    if address6 := endpoint_settings(ingress)["DriverOpts"].get(network_view.ADDRESS6_OPTION):
        options[network_view.INGRESS6_OPTION] = address6
        suitable = [joined for joined in suitable if joined.network.ipv6 is not None]
    if not suitable:
        return list(networks)
    linked = suitable[0]._replace(options={**suitable[0].options, **options})
    return [linked if joined is suitable[0] else joined for joined in own]


def with_dead_end(
    task: Task, networks: Sequence[JoinedNetwork], api_version: tuple[int, int]
) -> list[JoinedNetwork]:
    """Give a container in only internal networks a gateway, if its engine needs one for names.

    Engines with the first fix of CVE-2024-29018, such as Debian 12's, forward no DNS query of a
    container without a gateway. The router lets nothing of such a container out.
    """
    has_way_out = any(entry.target in PREDEFINED_NETWORKS for entry in task.spec.networks) or any(
        not joined.network.is_internal or network_view.GATEWAY_OPTION in joined.options
        for joined in networks
    )
    if has_way_out or api_version >= _FORWARDS_WITHOUT_GATEWAY_SINCE:
        return list(networks)
    first, *others = networks
    return [first._replace(options={**first.options, network_view.DEAD_END_OPTION: "1"}), *others]


def further_endpoints(task: Task, networks: Sequence[JoinedNetwork]) -> dict[str, Json]:
    """Return the networks to which a container is connected after its creation, with the settings.

    A service may name the engine's own bridge beside networks of the cluster.
    """
    if not networks:
        return {}
    predefined = [n.target for n in task.spec.networks if n.target in PREDEFINED_NETWORKS]
    further = [joined for joined in networks if joined is not _first(networks)]
    return {
        **{joined.engine_name: endpoint_settings(joined) for joined in further},
        **{name: kept(DriverOpts=driver_options(task, name)) for name in predefined},
    }


def join_first(payload: Json, networks: Sequence[JoinedNetwork], engine: EngineResolver) -> None:
    """Put the first network and the DNS servers into a container-create request.

    Engines before API 1.44 accept one network there; the others are connected after that.
    """
    first = _first(networks)
    host = payload["HostConfig"]
    endpoints = payload.get("NetworkingConfig", {}).get("EndpointsConfig", {})
    endpoint = endpoint_settings(first)
    if mac := endpoints.get(host.get("NetworkMode"), {}).get("MacAddress"):
        endpoint["MacAddress"] = mac
    host["NetworkMode"] = first.engine_name
    payload["NetworkingConfig"] = {"EndpointsConfig": {first.engine_name: endpoint}}
    if (own := _of_resolver(networks)) is not None:
        resolver = resolver_address(own.network.gateway, own.network.ipv6, own.api_version)
        host["Dns"] = [resolver, *host.get("Dns", ())]
        host.update(with_search_domain(host, engine))


def _first(networks: Sequence[JoinedNetwork]) -> JoinedNetwork:
    """Return the network in which a container is created: that of its visitors, if it has one."""
    linked = (joined for joined in networks if network_view.INGRESS_OPTION in joined.options)
    return next(linked, networks[0])


def _of_resolver(networks: Sequence[JoinedNetwork]) -> JoinedNetwork | None:
    """Return the network in which a container looks for a name first.

    As under Compose, internal networks come last: a peer with a port has its host name in another.
    That takes no traffic out of an encrypted network.
    """
    own = [joined for joined in networks if not joined.is_ingress]
    if own and is_encrypted(own[0].network.vni):
        own = [joined for joined in own if is_encrypted(joined.network.vni)]
    return min(own, key=lambda joined: joined.network.is_internal, default=None)
