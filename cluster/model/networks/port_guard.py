"""The allow list of a published port that is not open to all.

`cluster.network.ports.port_guards` enforces it: for ports in mode ingress from the node's view, for
those in mode host on the order of the executor, before the container starts.
"""

from cluster.model.spec_struct import ObjectStruct


class PortGuard(ObjectStruct, frozen=True, kw_only=True, gc=False, order=True):
    """A port on these `addresses` of the node, or on all, and the sources that may reach it.

    `allow` is as in `PortExtensions`. `target_port` is set for a port in mode host.
    """

    protocol: str
    port: int
    allow: tuple[str, ...]
    addresses: tuple[str, ...] = ()
    target_port: int = 0


class ContainerGuards(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The guards of a container's ports in mode host; they last until it has ended."""

    container_id: str
    guards: tuple[PortGuard, ...] = ()
