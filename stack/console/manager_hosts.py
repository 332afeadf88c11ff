"""Chooses the hosts at which the holder of a remote token reaches the managers."""

import ipaddress

from stack.engine.payloads import Node
from stack.hosts.destination import address_of, remembered_destination


def hosts_of(managers: list[Node]) -> list[str]:
    """Return the public hosts of the managers' SSH logins, then their addresses; each once.

    Raises:
        UsageError: the label with a login is invalid.
    """
    destinations = [remembered_destination(manager) for manager in managers]
    ssh_hosts = [destination.host for destination in destinations if destination]
    hosts = [*filter(is_public, ssh_hosts), *map(address_of, managers)]
    return [host for host in dict.fromkeys(hosts) if host]


def is_public(host: str) -> bool:
    """Whether an address or name may be reachable from the internet."""
    try:
        return ipaddress.ip_address(host).is_global
    except ValueError:
        return "." in host  # other names are aliases of ssh
