"""The messages with which the leader asks nodes whether their firewall closes some ports.

A port is named as in "8080/tcp".
"""

from collections.abc import Mapping
from typing import Final

from cluster.model.spec_struct import ObjectStruct

FEATURE: Final = "firewall"
"""Nodes report this feature if they answer the order."""


class PortsOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Ports that are about to be published.

    With `project`, the node also says which of them the Compose project of that name has served.
    `is_new_stack` says that the stack of that name has no service yet.
    """

    id: str = ""
    ports: tuple[str, ...] = ()
    own_address: str = ""  # at which other nodes reach the node
    project: str = ""
    is_new_stack: bool = False


class PortsReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The ports that a firewall closes, each with its name, and those that Compose has served."""

    closed: Mapping[str, str] = {}
    served: tuple[str, ...] = ()
