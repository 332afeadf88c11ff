"""Lists the cluster's networks that a worker is in, for API requests that reach the worker.

Workers hold no state of the cluster, so the networks come from the view that managers send them
(`cluster.model.networks.network_view`).
"""

from collections.abc import Iterable, Mapping
from typing import Any

from cluster.api.convert.networks import DEFAULT_DRIVER
from cluster.model.meta import Meta
from cluster.model.networks.network import Ipam, IpamConfig, Network, NetworkAllocation, NetworkSpec
from cluster.model.networks.network_view import (
    DRIVER_NAME,
    NETWORK_OPTION,
    STACK_LABEL,
    NetworkView,
    NodeView,
)


def networks_of_worker(view: NodeView | None) -> tuple[Network, ...]:
    """Return the networks in a node's view, which has no driver options."""
    if view is None:
        return ()
    ingress = (_network(view.ingress.network, is_ingress=True),) if view.ingress else ()
    return (*(_network(network, is_ingress=False) for network in view.networks), *ingress)


def find_worker_network(networks: Iterable[Network], text: str) -> Network | None:
    """Return the network with that ID, name or unique prefix of an ID, None if there is none."""
    known = tuple(networks)
    exact = [n for n in known if text in (n.id, n.spec.name)]
    alike = [n for n in known if text and n.id.startswith(text)]
    return next(iter(exact or (alike if len(alike) == 1 else ())), None)


def represents_cluster_network(local: Mapping[str, Any]) -> bool:
    """Whether an engine's network is only the local part of a cluster network."""
    return local.get("Driver") == DRIVER_NAME and NETWORK_OPTION in (local.get("Options") or {})


def is_made_by_cluster(local: Mapping[str, Any]) -> bool:
    """Whether an engine's network is a part of a cluster network, or reserves the name of one."""
    return represents_cluster_network(local) or STACK_LABEL in (local.get("Labels") or ())


def _network(view: NetworkView, *, is_ingress: bool) -> Network:
    ipv6 = None if is_ingress else view.ipv6
    ipam = Ipam(config=(IpamConfig(subnet=ipv6.subnet, gateway=ipv6.gateway),)) if ipv6 else None
    return Network(
        id=view.id,
        meta=Meta(created_at=view.created_at),
        spec=NetworkSpec(
            name=view.name,
            driver=DEFAULT_DRIVER,
            internal=view.is_internal,
            attachable=view.is_attachable,
            ingress=is_ingress,
            labels=view.labels or None,
            enable_ipv4=view.has_ipv4,
            enable_ipv6=ipv6 is not None,
            ipam=ipam,
        ),
        allocation=NetworkAllocation(
            vni=view.vni, subnet=view.subnet, gateway=view.gateway, ip_range=view.subnet
        ),
    )
