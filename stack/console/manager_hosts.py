"""Chooses the hosts at which the holder of a remote token reaches the managers."""

import ipaddress

from stack.engine.payloads import Node
from stack.hosts.destination import address_of, remembered_destination
lazy from stack.engine.ssh import real_host  # slow to import


def hosts_of(managers: list[Node]) -> list[str]:
    """Return the public hosts of the managers' SSH logins, then their addresses; each once.

    An alias of ssh is replaced by the host that it stands for on this machine.

    Raises:
        UsageError: the label with a login is invalid.
    """
    destinations = [remembered_destination(manager) for manager in managers]
    ssh_hosts = [real_host(destination.endpoint) for destination in destinations if destination]
    return _with_addresses(ssh_hosts, managers)


def recorded_hosts(manager: Node) -> list[str]:
    """Like `hosts_of` for a token's holder, who does not have the administrator's aliases.

    Raises:
        UsageError: the label with the login is invalid.
    """
    destination = remembered_destination(manager)
    return _with_addresses([destination.host] if destination else [], [manager])


def is_public(host: str) -> bool:
    """Whether an address or name may be reachable from the internet."""
    try:
        return ipaddress.ip_address(host).is_global
    except ValueError:
        return "." in host  # other names are known only in a local network


def _with_addresses(ssh_hosts: list[str], managers: list[Node]) -> list[str]:
    hosts = [*filter(is_public, ssh_hosts), *map(address_of, managers)]
    return [host for host in dict.fromkeys(hosts) if host]
