"""Gives addresses in attachable networks to containers that users start without a service.

These are plain containers, for example of ``docker run``. A node (`cluster.agent.plain_containers`)
requests an address before its engine creates the container, and then reports all plain containers
that its engine has in cluster networks. An attachment that is missing in a report is deleted,
unless it is new and its container may not exist yet.
"""

import contextlib
from typing import Final

from msgspec.structs import replace

from cluster.allocator.address_allocator import AddressAllocator, AddressCursors, with_prefix_length
from cluster.allocator.ipv6_addresses import claim, users_of
from cluster.ca.identity import NodeIdentity
from cluster.dispatcher.size_limits import truncated_endpoint
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from cluster.model.ids import NetworkId, NewId, NodeId, TaskId
from cluster.model.meta import Meta
from cluster.model.networks.attachment import Attachment, PlainEndpoint
from cluster.model.networks.ipv6 import ipv6_subnet
from cluster.model.networks.network import Network
from cluster.model.units import SECOND_NS
from cluster.rpc import methods
from cluster.rpc.messages import (
    AttachRequest,
    AttachResponse,
    PlainContainersRequest,
    PlainContainersResponse,
)
from cluster.rpc.server import RpcServer
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

CREATION_TIMEOUT_NS: Final = 60 * SECOND_NS
"""How long an attachment is kept without a container."""


class Attachments:
    """The RPC handlers; the store refuses their changes if this manager does not lead."""

    def __init__(self, store: ClusterStore, new_id: NewId) -> None:
        """Work on `store`."""
        self._store = store
        self._new_id = new_id
        self._cursors = AddressCursors()

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not started yet."""
        server.handle(methods.ATTACH, self.attach)
        server.handle(methods.PLAIN_CONTAINERS, self.report)

    async def attach(self, caller: NodeIdentity, request: AttachRequest) -> AttachResponse:
        """Allocate an address for a container on the caller's node.

        Raises:
            NotFound: there is no such network.
            PermissionDenied: the network is not attachable.
            FailedPrecondition: no address is free, or not the requested one.
            NotLeader: ask the leader.
        """
        attachment_id = TaskId(self._new_id())
        return await self._store.update(
            lambda tx: attach(tx, caller.node_id, request, attachment_id, self._cursors)
        )

    async def report(
        self, caller: NodeIdentity, request: PlainContainersRequest
    ) -> PlainContainersResponse:
        """Update the caller's attachments to what its engine reports.

        Raises:
            NotLeader: report to the leader.
        """
        unseen = await self._store.update(
            lambda tx: update_attachments(tx, caller.node_id, request)
        )
        return PlainContainersResponse(unseen=unseen)


def attach(
    tx: Transaction,
    node_id: NodeId,
    request: AttachRequest,
    attachment_id: TaskId,
    cursors: AddressCursors,
) -> AttachResponse:
    """Create an attachment; raises as `Attachments.attach` does."""
    network = _network(tx.state, request.network)
    name = network.spec.name
    if not network.spec.attachable or network.spec.ingress:
        raise PermissionDenied(
            f"Could not attach to network {name}: rpc error: code = PermissionDenied desc = "
            f"network {name} not manually attachable"
        )
    if network.allocation is None:
        raise NotFound(f"network {name} has no subnet yet")
    addresses = AddressAllocator(tx.state, cursors)
    whose = "a plain container"
    address = (
        addresses.reserve(network, request.address, whose)
        if request.address
        else addresses.allocate(network, whose)
    )
    address6 = _ipv6_address(tx.state, network, request.address6, address)
    attachment = Attachment(
        id=attachment_id,
        meta=Meta(),
        node_id=node_id,
        network_id=network.id,
        address=with_prefix_length(network, address),
    )
    tx.create(attachment)
    return AttachResponse(
        attachment_id=attachment.id,
        network_id=network.id,
        address=attachment.address,
        address6=address6,
    )


def _ipv6_address(state: ClusterState, network: Network, named: str, ipv4: str) -> str:
    """Check that a new container can have its IPv6 address; return it if it is named."""
    ipv6 = ipv6_subnet(network)
    if wanted := named or (ipv6 and ipv6.address_of(ipv4)):
        wanted = claim(users_of(state, network), network, wanted, "new", "a plain container")
    return wanted if named and wanted else ""


def _checked(state: ClusterState, network_id: NetworkId, endpoint: PlainEndpoint) -> PlainEndpoint:
    """Return a reported endpoint, without its IPv6 address if that is invalid or taken."""
    network = state.network(network_id)
    known = state.attachments.get(endpoint.id)
    if not endpoint.address6 or (known is not None and known.endpoint == endpoint):
        return endpoint
    address = ""
    with contextlib.suppress(FailedPrecondition, InvalidArgument):
        if network is not None:
            address = claim(users_of(state, network), network, endpoint.address6, endpoint.id, "")
    return replace(endpoint, address6=address)


def update_attachments(tx: Transaction, node_id: NodeId, request: PlainContainersRequest) -> int:
    """Update the node's attachments; return how many wait for their container."""
    endpoints = [truncated_endpoint(endpoint) for endpoint in request.endpoints]
    named = {endpoint.id: endpoint for endpoint in endpoints}
    unseen = 0
    for attachment in tx.state.attachments.find("node", node_id):
        endpoint = named.get(attachment.id)
        is_new = attachment.endpoint is None and attachment.id not in request.released
        if endpoint is not None:
            endpoint = _checked(tx.state, attachment.network_id, endpoint)
            tx.update(replace(attachment, endpoint=endpoint))
        elif is_new and tx.now - attachment.meta.created_at < CREATION_TIMEOUT_NS:
            unseen += 1
        else:
            tx.delete(attachment)
    for endpoint in endpoints:
        _restore(tx, node_id, endpoint)
    return unseen


def _restore(tx: Transaction, node_id: NodeId, endpoint: PlainEndpoint) -> None:
    """Restore the attachment of a container whose node has left and joined again.

    If its address is in use by now, the container must be connected again.
    """
    known = tx.state.attachments.get(endpoint.id)
    if known is not None:
        holder = tx.state.node(known.node_id)
        if known.node_id != node_id and (holder is None or holder.status.state == "down"):
            endpoint = _checked(tx.state, known.network_id, endpoint)
            tx.update(replace(known, node_id=node_id, endpoint=endpoint))
        return
    network = tx.state.network(endpoint.network_id)
    if network is None or network.allocation is None or not network.spec.attachable:
        return
    with contextlib.suppress(FailedPrecondition, InvalidArgument):
        own = endpoint.address.partition("/")[0]
        address = AddressAllocator(tx.state, AddressCursors()).reserve(network, own, endpoint.name)
        tx.create(
            Attachment(
                id=endpoint.id,
                meta=Meta(),
                node_id=node_id,
                network_id=network.id,
                address=with_prefix_length(network, address),
                endpoint=_checked(tx.state, network.id, endpoint),
            )
        )


def _network(state: ClusterState, text: str) -> Network:
    found = state.networks.get(text) or state.network_by_name(text)
    if found is None:
        raise NotFound(f"network {text} not found")
    return found
