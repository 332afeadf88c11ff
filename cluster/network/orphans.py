"""Finds leftovers in the kernel: links, namespaces and connections that no network needs any more.

These are links without an endpoint, namespaces without a network, and connections to ports that are
no longer published. `cluster.network.data_plane` removes the links and namespaces, and reports
all of them to `stack cluster doctor`.
"""

from collections.abc import Mapping
from contextlib import closing

from cluster.network import device_names
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.kernel import namespaces
from cluster.network.kernel.conntrack import Conntrack
from cluster.network.overlay import Overlay
from cluster.network.ports.ingress import is_to_uplink
from cluster.network.probe import LASTING_NETWORKS, PROBE_NETWORKS


def find_orphans(
    overlays: Mapping[str, Overlay], endpoints: Mapping[str, EngineEndpoint], *, is_probing: bool
) -> tuple[list[tuple[Overlay, str]], list[str]]:
    """Return orphaned links, each with its network, and orphaned namespaces."""
    links_of: dict[str, set[str]] = {i: set() for i in overlays}
    for endpoint_id, endpoint in endpoints.items():
        links_of.setdefault(endpoint.network_id, set()).add(device_names.router_link(endpoint_id))
    links = [
        (overlay, name)
        for network_id, overlay in overlays.items()
        for name in overlay.netlink.links()
        if device_names.is_router_link(name) and name not in links_of[network_id]
    ]
    wanted = {device_names.namespace_name(network_id) for network_id in links_of}
    wanted.update(map(device_names.namespace_name, LASTING_NETWORKS))  # their watch removes them
    if is_probing:
        wanted.update(map(device_names.namespace_name, PROBE_NETWORKS))
    return links, sorted(namespaces.names(device_names.NAMESPACE_PREFIX) - wanted)


def describe_orphans(
    links: list[tuple[Overlay, str]], spaces: list[str], *, has_uplink: bool
) -> tuple[str, ...]:
    """Describe what `find_orphans` has found, and connections to ports published before."""
    count = 0 if has_uplink else _uplink_connections()
    return (
        *(f"link {name} in {overlay.name}" for overlay, name in links),
        *(f"namespace {name}" for name in spaces),
        *([f"{count} connections to ports that are not published any more"] if count else []),
    )


def _uplink_connections() -> int:
    with closing(Conntrack()) as conntrack:
        return sum(map(is_to_uplink, conntrack.connections())) if conntrack.count() else 0
