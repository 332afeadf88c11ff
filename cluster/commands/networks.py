"""Creates and removes cluster networks.

`cluster.rules.networks` checks them, and `cluster.allocator.subnets` gives them their subnets in
the same transaction.
"""

from collections.abc import Sequence

import msgspec

from cluster.allocator.service_networks import ingress_network, joins_ingress
from cluster.allocator.subnets import allocated
from cluster.commands.lookup import find_network
from cluster.errors import AlreadyExists, FailedPrecondition
from cluster.model.ids import NetworkId
from cluster.model.meta import Meta
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.network import (
    Network,
    NetworkSpec,
)
from cluster.rules.networks import network_problems
from cluster.rules.problem import refuse
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.docker_phrases import IN_USE
from stack.engine_api.wording import name_some

_MAX_NAMED = 3


def create_network(tx: Transaction, spec: NetworkSpec, network_id: NetworkId) -> None:
    """Create a cluster network.

    Raises:
        InvalidArgument: an invalid name, address range or MTU.
        AlreadyExists: the name is taken, or the cluster has an ingress network already.
        FailedPrecondition: its subnet overlaps another one, or no subnet is free.
        Unimplemented: a driver other than overlay.
    """
    other = ingress_network(tx.state) if spec.ingress else None
    if other is not None:
        raise AlreadyExists(f"ingress network ({other.id}) is already present: remove it first")
    refuse(network_problems(spec))
    spec = msgspec.structs.replace(spec, labels=spec.labels or None, options=spec.options or None)
    tx.create(allocated(tx.state, Network(id=network_id, meta=Meta(), spec=spec)))


def remove_network(tx: Transaction, network_text: str) -> Network:
    """Remove a cluster network and return it.

    Raises:
        NotFound: the network does not exist.
        FailedPrecondition: a service or a plain container uses it.
    """
    network = find_network(tx.state, network_text)
    users = tx.state.services.ids("network", network.id)
    if network.spec.ingress:
        users = [
            s.id
            for s in tx.state.services
            if joins_ingress(tx.state, s.spec.task_template, s.spec.endpoint_spec)
        ]
    if plain := tx.state.attachments.find("network", network.id):
        lead = f"network {network.spec.name} is {IN_USE} by"
        raise FailedPrecondition.conflict("container", lead, _container_names(tx.state, plain))
    if users:
        lead = f"network {network.id} is {IN_USE} by"
        raise FailedPrecondition.conflict("service", lead, f"service {users[0]}")
    tx.delete(network)
    return network


def _container_names(state: ClusterState, plain: Sequence[Attachment]) -> str:
    """Return plain containers with their nodes, such as "container debug on h1"."""
    names = []
    for attachment in plain:
        node = state.node(attachment.node_id)
        name = attachment.endpoint.name if attachment.endpoint is not None else "(being created)"
        names.append(f"container {name} on {(node and node.hostname) or attachment.node_id}")
    return name_some(names, _MAX_NAMED)
