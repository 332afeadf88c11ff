"""Endpoints of services and tasks: published ports, virtual IPs and addresses."""

from typing import Literal

from msgspec.structs import replace

from cluster.model.ids import NetworkId
from cluster.model.spec_struct import ObjectStruct, SpecStruct
from cluster.model.units import Uint32

Protocol = Literal["tcp", "udp", "sctp"]
PublishMode = Literal["ingress", "host"]


class PortConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A published port; `published_port` 0 lets the cluster (or the engine, mode host) choose."""

    name: str = ""
    protocol: Protocol | None = None
    target_port: Uint32 = 0
    published_port: Uint32 = 0
    publish_mode: PublishMode | None = None


class EndpointSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Endpoint mode ("vip" when absent, or "dnsrr") and published ports."""

    mode: str = ""
    ports: tuple[PortConfig, ...] = ()


class VirtualIp(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A service's own address in a network, without a prefix length."""

    network_id: NetworkId
    address: str


class LastingAddress(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """An address that outlasts a replica's tasks; see `cluster.allocator.lasting_addresses`."""

    network_id: NetworkId
    address: str  # without a prefix length
    place: str = ""  # the replica's `Task.place`; "" once it is kept only for clients
    is_named: bool = False  # the service's name leads to it, or has done so

    @property
    def key(self) -> str:
        """The network and the address, as in the state's indexes."""
        return address_key(self.network_id, self.address)


class ServiceEndpoint(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The addresses and published ports that were allocated to a service."""

    virtual_ips: tuple[VirtualIp, ...] = ()
    ports: tuple[PortConfig, ...] = ()
    lasting_addresses: tuple[LastingAddress, ...] = ()


class NetworkAttachment(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A task's attachment to a network; both addresses have the subnet's prefix length.

    Its `pre_start` steps get a `step_address` if they run while the old task still has `address`.
    """

    network_id: NetworkId
    address: str
    aliases: tuple[str, ...] = ()
    step_address: str = ""

    def for_steps(self) -> NetworkAttachment:
        """Return the attachment that the task's steps have."""
        return replace(self, address=self.step_address) if self.step_address else self

    @property
    def is_of_steps(self) -> bool:
        """Whether this has the separate address of steps."""
        return self.address == self.step_address

    @property
    def key(self) -> str:
        """The network and the address, as in the state's indexes."""
        return address_key(self.network_id, self.address)


def address_key(network_id: NetworkId, address: str) -> str:
    """Return what the state's indexes call an address, which may have a prefix length."""
    return f"{network_id} {address.partition('/')[0]}"
