"""Reads the iptables rules of a host, in which `stack.engine_api.user_chain` finds the owner's."""

from typing import Final

from stack.hosts.host import Host

# Where this fails, the engine has no rules there either.
_LISTING: Final = '"$1" -t filter 2>/dev/null || true'


def read_listings(host: Host) -> tuple[str, str]:
    """Return the table filter for IPv4 and for IPv6, each "" if the host has none."""
    return host.run(_LISTING, "iptables-save"), host.run(_LISTING, "ip6tables-save")
