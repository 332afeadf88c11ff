"""Decodes requests to create a network; invalid members raise `InvalidArgument`."""

import msgspec

from cluster.api.payloads.decoding import convert_tree
from cluster.errors import InvalidArgument
from cluster.model.networks.network import NetworkSpec
from cluster.model.spec_struct import SpecStruct


class NetworkRequest(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The members that decide whether the cluster or the local engine creates a network."""

    name: str = ""
    driver: str = ""
    scope: str = ""
    ingress: bool = False
    config_only: bool = False
    config_from: ConfigFrom | None = None

    @property
    def is_for_cluster(self) -> bool:
        """Whether the network spans nodes; the local engine creates all others."""
        return self.driver == "overlay" or self.scope == "swarm" or self.ingress


class ConfigFrom(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The local network from which another takes its settings."""

    network: str = ""


def decode_network_request(tree: object) -> NetworkRequest:
    """Return the members that decide who creates the network.

    Raises:
        InvalidArgument: a member of a wrong type, which the message names, or an overlay network
            with the scope of one node.
    """
    wanted = convert_tree(tree, NetworkRequest)
    if wanted.driver == "overlay" and wanted.scope == "local":
        raise InvalidArgument("Scope: cannot downgrade network scope for overlay networks")
    return wanted


def decode_network_spec(tree: object) -> NetworkSpec:
    """Return the spec of a cluster network."""
    spec = convert_tree(tree, NetworkSpec)
    return spec if spec.driver else msgspec.structs.replace(spec, driver="overlay")
