"""The rule that the tunnels between all nodes of a cluster use one family of IP addresses."""

from typing import Final

ONE_FAMILY: Final = "the nodes of a cluster reach each other all by IPv4 or all by IPv6"


def family_of(address: str) -> str:
    """Return "IPv4" or "IPv6" for an IP address."""
    return "IPv6" if ":" in address else "IPv4"
