"""Parses SSH destinations, and reads the one that a node has in its label."""

import re
from typing import Final, NamedTuple, Self

from stack.engine.endpoint import Endpoint
from stack.engine.payloads import Node
from stack.engine_api.well_known import LOGIN_LABEL
from stack.errors import UsageError

SSH_LABEL: Final = LOGIN_LABEL
"""On a node: its destination, as ``stack node add`` was given it."""

_MAX_PORT: Final = 65535

# ssh puts user and host into commands of its configuration, so they may have no shell syntax.
_PATTERN: Final = re.compile(
    r"(?:ssh://)?(?:(?P<user>\w[\w.@-]{0,99})@)?"
    r"(?:(?P<name>\w[\w.-]{0,252})|\[(?P<address>[0-9a-fA-F:.]{2,45})\])(?::(?P<port>\d{1,5}))?",
    re.ASCII,
)


class Destination(NamedTuple):
    """What ssh connects to; without a user or port, its configuration decides."""

    host: str
    user: str = ""
    port: int = 0

    @property
    def endpoint(self) -> Endpoint:
        """The API of the host's stackd."""
        return Endpoint("ssh", self.host, self.port, user=self.user)

    def __str__(self) -> str:
        """As `parse_destination` reads it."""
        return self.endpoint.url.removeprefix("ssh://")

    def is_same_host(self, other: Self) -> bool:
        """Whether both lead to the same host and port, whichever users log in."""
        return self.host == other.host and self.port == other.port


THIS_HOST: Final = Destination("")
"""The machine that the command runs on, which needs no ssh."""


def parse_destination(text: str) -> Destination:
    """Read ``[USER@]HOST[:PORT]``.

    Raises:
        UsageError: it is something else.
    """
    found = _PATTERN.fullmatch(text)
    if not found or int(found["port"] or 0) > _MAX_PORT:
        login, _, rest = text.rpartition("@")
        shown = rest if ":" in login else text  # USER:PASSWORD must not be printed
        raise UsageError(
            f"invalid host {shown!r}: expected [USER@]HOST[:PORT], an IPv6 address in brackets"
        )
    host = found["name"] or found["address"]
    return Destination(host, found["user"] or "", int(found["port"] or 0))


def remembered_destination(node: Node) -> Destination | None:
    """Return the destination in a node's label, which only administrators can set.

    Raises:
        UsageError: the label is invalid.
    """
    text = ((node.get("Spec") or {}).get("Labels") or {}).get(SSH_LABEL)
    try:
        return parse_destination(text) if text else None
    except UsageError as error:
        raise UsageError(f"node {node['ID']}: label {SSH_LABEL}: {error}") from None


def address_of(node: Node) -> str:
    """Return the IP address at which other nodes reach a node."""
    of_manager = (node.get("ManagerStatus") or {}).get("Addr", "").rpartition(":")[0].strip("[]")
    return str(of_manager or (node.get("Status") or {}).get("Addr", ""))
