"""Records the networks and containers of this node, and has `data_plane` apply each change.

`cluster.network.netd_process` has the one `NodeNetwork`, and calls every method in one thread, the
network thread; other threads only read. So there are no locks, and views and calls of
the engine take effect in the order in which they arrive. The calls come from three sides:

- The process calls `adopt` to complete the state from the engine whenever `is_partial` is set.
- The node's agent calls `set_view` whenever the manager has sent another view: all that a node must
  know of the cluster's networks.
- The engine (`cluster.network.plugin`) calls `add_engine_network` before a network's first
  container and `remove_engine_network` after its last one. For each container it calls
  `add_endpoint` and `join`, then `publish` if the container's gateway is here, and at its end
  `leave` and `remove_endpoint`.

What callers can rely on:

- Views and endpoints are on disk before a call returns. So after a restart the networks are
  complete without a manager, and before the engine starts.
- A network that is missing in a new view stays until its last container has left.
"""

from pathlib import Path
from typing import Any

from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotFound
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.networks.network_view import SHORT_ID, NodeView
from cluster.network import stored_state
from cluster.network.data_plane import DataPlane
from cluster.network.encryption import underlay_plan
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.ports.ingress import host_mode_ports
from cluster.network.stored_state import StoredState
from cluster.runtime.log import log


class NodeNetwork:
    """The stored networks of one node, and their `plane` in the kernel."""

    def __init__(self, directory: Path) -> None:
        """Load the stored state from a directory; the kernel is not changed yet.

        Raises:
            FatalStorageError: it cannot be read.
        """
        self._directory = directory
        self.state = stored_state.load(directory)  # replaced as a whole, so any thread may read it
        self.plane = DataPlane(directory, lambda: self.state)

    def close(self) -> None:
        """Close all sockets and leave the data plane in place."""
        self.plane.close()

    # ---- calls of the agent

    def set_view(self, view: NodeView) -> dict[str, str]:
        """Store a new view and apply it.

        Returns:
            The problems, as `DataPlane.reconcile` returns them.

        Raises:
            FatalStorageError: the view could not be stored.
        """
        old = self.state.view
        retained: tuple[str, ...] = ()
        if not view.own_index:  # the node leaves its cluster
            self.plane.close_probe()  # the probes of a diagnosis need the node's index and key
            self.plane.underlay.set_key(None)
        if old is not None:
            view, retained = retain_used_networks(view, old, self._used_networks())
            view = underlay_plan.retain_keys(view, old)
        self._save(view=view, retained=retained)
        self.plane.watch.follow(view)
        return self.plane.reconcile()

    # ---- calls of the engine

    def add_engine_network(self, engine_network: str, network_id: str) -> None:
        """Store which network of the cluster an engine's network is."""
        self._save(engine_networks={**self.state.engine_networks, engine_network: network_id})

    def remove_engine_network(self, engine_network: str) -> None:
        """Remove an engine's network.

        The engine does that only when it is empty. An endpoint that remains here is one that the
        engine has lost, for example when it was killed.
        """
        for endpoint_id, endpoint in self.state.endpoints.items():
            if endpoint.engine_network == engine_network:
                log.info("removed an orphaned endpoint", endpoint=endpoint_id[:SHORT_ID])
                self._delete_endpoint(endpoint_id)
        kept = {k: v for k, v in self.state.engine_networks.items() if k != engine_network}
        self._save(engine_networks=kept)
        self._remove_unused()

    def engine_network(self, engine_network: str) -> str:
        """Return the cluster's ID of an engine's network.

        Raises:
            NotFound: the network is unknown; `is_partial` is set, in case the engine knows it.
        """
        found = self.state.engine_networks.get(engine_network)
        if found is None:
            self._save(is_partial=True)
            raise NotFound(
                f"engine network {engine_network[:SHORT_ID]} is not known yet; it is being read"
                " from the engine: try again"
            )
        return found

    def adopt(self, engine_state: StoredState) -> None:
        """Add the networks and endpoints that were read from the engine, and apply the view.

        Entries that are stored already take precedence, as the engine's calls may be newer.
        """
        self._save(
            engine_networks={**engine_state.engine_networks, **self.state.engine_networks},
            endpoints={**engine_state.endpoints, **self.state.endpoints},
            is_partial=False,
        )
        self.plane.reconcile()

    def add_endpoint(self, endpoint_id: str, endpoint: EngineEndpoint) -> None:
        """Store a container's endpoint, before the container starts.

        The task that holds the address in the view takes it from any other container, which may
        hang, or may have left while this process did not run.

        Raises:
            NotFound: the network is not in this node's view.
            InvalidArgument: another container uses the address.
        """
        self.plane.overlay(endpoint.network_id)
        holders = {
            task.address: task.task_id for task in self.state.network(endpoint.network_id).tasks
        }
        is_holder = holders.get(endpoint.address) == endpoint.task_id
        for other_id, other in self.state.endpoints.items():
            taken = (other.network_id, other.address) == (endpoint.network_id, endpoint.address)
            if taken and other_id != endpoint_id:
                if not is_holder and other.is_joined and self.plane.has_link(other_id, other):
                    raise InvalidArgument(
                        f"address {endpoint.address} is in use by endpoint {other_id[:SHORT_ID]}"
                    )
                self._delete_endpoint(other_id)
                break
        self._save(endpoints={**self.state.endpoints, endpoint_id: endpoint})

    def join(self, endpoint_id: str, sandbox: str) -> tuple[str, str, str]:
        """Create a container's link; return its name, the name in the container, and the gateway.

        The name in the container and the gateway may be "". `sandbox` identifies the container.

        Raises:
            NotFound: the endpoint or its network is unknown.
            InvalidArgument: a port of the container cannot be published here.
            Unavailable: visitors would not reach the container.
        """
        endpoint = self._endpoint(endpoint_id)
        overlay = self.plane.overlay(endpoint.network_id)
        name = overlay.attach(endpoint_id, has_ipv6=bool(endpoint.address6))
        joined = replace(endpoint, sandbox=sandbox)
        self._save(endpoints={**self.state.endpoints, endpoint_id: joined})
        host_mode_ports(self.state.endpoints)  # raises for invalid ports
        self.plane.connect(endpoint)
        has_gateway = endpoint.is_gateway or endpoint.is_dead_end
        gateway = self.state.network(endpoint.network_id).gateway if has_gateway else ""
        return name, endpoint.interface, gateway

    def ipv6_of(self, endpoint_id: str) -> Ipv6Subnet | None:
        """Return the IPv6 subnet of an endpoint that has an address in it."""
        endpoint = self._endpoint(endpoint_id)
        return self.state.network(endpoint.network_id).ipv6 if endpoint.address6 else None

    def publish(self) -> None:
        """Publish host-mode ports, once the engine's bridge does not reserve them any more."""
        self.plane.reconcile()

    def leave(self, endpoint_id: str) -> None:
        """Remove a container's link, if it has one."""
        endpoint = self.state.endpoints.get(endpoint_id)
        if endpoint is None:
            return
        self.plane.detach(endpoint_id, endpoint)
        left = replace(endpoint, sandbox="")
        self._save(endpoints={**self.state.endpoints, endpoint_id: left})

    def remove_endpoint(self, endpoint_id: str) -> None:
        """Remove a container's endpoint, and its network if that was only kept for it."""
        if endpoint_id in self.state.endpoints:
            self._delete_endpoint(endpoint_id)
            self._remove_unused()

    # ---- internal

    def _delete_endpoint(self, endpoint_id: str) -> None:
        endpoint = self.state.endpoints[endpoint_id]
        self.plane.detach(endpoint_id, endpoint)
        kept = {k: v for k, v in self.state.endpoints.items() if k != endpoint_id}
        self._save(endpoints=kept)
        self.plane.reconcile()

    def _remove_unused(self) -> None:
        """Remove the networks that were only kept for containers that have now left."""
        view = self.state.view
        used = self._used_networks()
        unused = set(self.state.retained) - used
        if view is None or not unused:
            return
        ingress = view.ingress
        if ingress is not None and ingress.network.id in unused:
            ingress = None
        networks = tuple(n for n in view.networks if n.id not in unused)
        self._save(
            view=replace(view, networks=networks, ingress=ingress),
            retained=tuple(i for i in self.state.retained if i in used),
        )
        self.plane.reconcile()

    def _used_networks(self) -> set[str]:
        endpoints = self.state.endpoints.values()
        used = {endpoint.network_id for endpoint in endpoints}
        ingress = self.state.view.ingress if self.state.view is not None else None
        if ingress is not None and any(endpoint.ingress_address for endpoint in endpoints):
            used.add(ingress.network.id)
        return used

    def _endpoint(self, endpoint_id: str) -> EngineEndpoint:
        found = self.state.endpoints.get(endpoint_id)
        if found is None:
            raise NotFound(
                f"endpoint {endpoint_id[:SHORT_ID]} is unknown: start the container again"
            )
        return found

    def _save(self, **changes: Any) -> None:
        state: StoredState = replace(self.state, **changes)
        if state != self.state:
            stored_state.save(self._directory, state)
            self.state = state


def retain_used_networks(
    new: NodeView, old: NodeView, used: set[str]
) -> tuple[NodeView, tuple[str, ...]]:
    """Add the networks of the old view that still have containers; return also their IDs.

    The added networks have no services and tasks. A node that has left its cluster keeps its old
    index and address while it has such networks.
    """
    present = {network.id for network in new.networks}
    kept = [
        replace(network, services=(), tasks=())
        for network in old.networks
        if network.id in used and network.id not in present
    ]
    retained = [network.id for network in kept]
    if new.ingress is None and old.ingress is not None and old.ingress.network.id in used:
        network = replace(old.ingress.network, services=(), tasks=())
        ingress = replace(old.ingress, network=network, ports=())
        new = replace(new, ingress=ingress)
        retained.append(network.id)
    if retained and not new.own_index:
        new = replace(new, own_index=old.own_index, own_address=old.own_address)
    networks = sorted((*new.networks, *kept), key=lambda network: network.id)
    return replace(new, networks=tuple(networks)), tuple(retained)
