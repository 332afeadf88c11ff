"""Cluster networks: their specs and the subnets allocated to them."""

from collections.abc import Mapping
from typing import Final

import msgspec

from cluster.model.ids import NetworkId
from cluster.model.meta import Meta
from cluster.model.networks.encryption import is_encrypted
from cluster.model.spec_struct import Labels, ObjectStruct, SpecStruct


class IpamConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """One address range of a network."""

    subnet: str = ""
    ip_range: str = msgspec.field(default="", name="IPRange")
    gateway: str = ""
    auxiliary_addresses: Mapping[str, str] | None = None


class Ipam(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Address management of a network."""

    driver: str = ""
    options: Mapping[str, str] | None = None
    config: tuple[IpamConfig, ...] = ()


INGRESS_NAME: Final = "ingress"
"""Default name of the ingress network, which connects published ports to tasks."""


MTU_OPTION: Final = "com.docker.network.driver.mtu"
"""The driver option for a network's MTU, in bytes."""

ENCRYPTION_OPTION: Final = "encrypted"
"""The driver option that encrypts a network's traffic between nodes, whatever its value."""

MIN_MTU: Final = 68  # RFC 791: every host forwards packets of that size
MIN_IPV6_MTU: Final = 1280  # RFC 8200
MAX_MTU: Final = 65_535


class NetworkSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The spec of a network."""

    name: str = ""
    driver: str = ""
    ipam: Ipam | None = msgspec.field(default=None, name="IPAM")
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    enable_ipv4: bool | None = msgspec.field(default=None, name="EnableIPv4")
    enable_ipv6: bool = msgspec.field(default=False, name="EnableIPv6")
    options: Mapping[str, str] | None = None
    labels: Labels | None = None


class NetworkAllocation(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The addresses allocated to a network for its lifetime.

    `subnet` and `ip_range` are in CIDR notation. Tasks get addresses from `ip_range`, which is the
    whole subnet unless the user gave a part of it.
    """

    vni: int
    subnet: str
    gateway: str
    ip_range: str


class Network(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="network", tag_field="kind"):
    """A cluster network.

    Writers: `spec` the API's commands; `allocation` the API's commands, or the allocator if they
    left it out.
    """

    id: NetworkId
    meta: Meta
    spec: NetworkSpec
    allocation: NetworkAllocation | None = None

    @property
    def is_encrypted(self) -> bool:
        """Whether its traffic between nodes is encrypted.

        The spec's option does not tell, because an earlier release stored it without effect.
        """
        return self.allocation is not None and is_encrypted(self.allocation.vni)
