"""Prints a remote token, opens the managers' firewalls for it, and tests the token.

A remote token is a deploy token that includes the managers' addresses and key fingerprint.
`stack.engine.endpoint` reads the text: ``stk_ID_SECRET.FINGERPRINT@HOST+HOST``.
"""

import ipaddress

from stack.cli.node_hosts import open_fleet
from stack.console.command_context import print_warnings
from stack.console.remembered_manager import FollowingClient
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node
from stack.engine_api.well_known import TOKEN_PORT
from stack.errors import StackError
from stack.hosts.destination import address_of, remembered_destination
from stack.hosts.steps import open_token_port


def hand_out(client: EngineClient, made: Json) -> None:
    """Print the text of a new or rotated token; everything else goes to standard error."""
    managers = client.nodes({"role": "manager"})
    known_hosts = _hosts_of(managers)
    hosts = made["Addresses"] or known_hosts
    text = f"{made['Token']}.{made['Fingerprint']}@{'+'.join(hosts)}"
    say(text)
    if not made["Addresses"] and not any(map(_is_public, hosts)):
        remedy = "for a hosted runner, replace them after the @ with public ones"
        print_warnings([f"the managers' addresses are private: {remedy}"])
    opened = _open_firewalls(client, managers)
    closed = ", ".join(sorted(set(map(address_of, managers)) - opened))
    by_hand = f", and in that of {closed}, as with 'ufw allow {TOKEN_PORT}/tcp'" if closed else ""
    say(
        f"The managers listen on TCP port {TOKEN_PORT}, for remote tokens only. Open it in your"
        f" provider's firewall{by_hand}.\nStore the token as the pipeline's secret STACK_TOKEN.",
        err=True,
    )
    _try_token(text)


def _hosts_of(managers: list[Node]) -> list[str]:
    """Return the public hosts of the managers' SSH logins, then their addresses; each once."""
    destinations = [remembered_destination(manager) for manager in managers]
    ssh_hosts = [destination.host for destination in destinations if destination]
    hosts = [*filter(_is_public, ssh_hosts), *map(address_of, managers)]
    return [host for host in dict.fromkeys(hosts) if host]


def _open_firewalls(client: EngineClient, managers: list[Node]) -> set[str]:
    """Open the port for tokens over SSH; return the addresses of the managers where that worked."""
    with open_fleet(err=True) as fleet:
        destinations = fleet.locate(client, managers)
        addresses = {
            destinations[manager["ID"]]: address_of(manager)
            for manager in managers
            if manager["ID"] in destinations
        }
        reached = fleet.connect(addresses)
        fleet.each(reached, lambda host: open_token_port(host, addresses[host.destination]))
        return {addresses[host.destination] for host in fleet.working(reached)}


def _try_token(text: str) -> None:
    """Connect as a pipeline would, and warn if that fails."""
    try:
        with FollowingClient.at(None, text) as pipeline:
            pipeline.request("GET", "/_ping")
    except StackError as error:
        remedy = "check firewalls and addresses, then 'journalctl -u stackd' on a manager"
        print_warnings([f"the token does not work from here yet ({remedy}): {error}"])


def _is_public(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_global
    except ValueError:
        return "." in host  # other names are aliases of ssh
