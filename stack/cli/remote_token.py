"""Prints a remote token with the managers' addresses, opens their firewalls, and tries it.

`stack.engine.endpoint` reads the text: ``stk_ID_SECRET.FINGERPRINT@HOST+HOST``.
"""

import ipaddress

from stack.cli.node_hosts import open_fleet
from stack.console.command_context import print_warnings
from stack.console.remembered_manager import FollowingClient
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.well_known import TOKEN_PORT
from stack.errors import StackError
from stack.hosts.destination import address_of, remembered_destination
from stack.hosts.steps import open_token_port


def hand_out(client: EngineClient, made: Json) -> None:
    """Print the text of a new or rotated token; everything else goes to standard error."""
    managers = client.nodes({"role": "manager"})
    logins = [one.host for one in map(remembered_destination, managers) if one]
    known = dict.fromkeys(filter(None, [*filter(_is_public, logins), *map(address_of, managers)]))
    hosts = made["Addresses"] or known
    text = f"{made['Token']}.{made['Fingerprint']}@{'+'.join(hosts)}"
    say(text)
    if not made["Addresses"] and not any(map(_is_public, hosts)):
        remedy = "for a hosted runner, replace them after the @ with public ones"
        print_warnings([f"the managers' addresses are private: {remedy}"])
    with open_fleet(err=True) as fleet:
        found = fleet.locate(client, managers)
        addresses = {found[one["ID"]]: address_of(one) for one in managers if one["ID"] in found}
        reached = fleet.connect(addresses)
        fleet.each(reached, lambda host: open_token_port(host, addresses[host.destination]))
        opened = {addresses[host.destination] for host in fleet.working(reached)}
    rest = ", ".join(sorted({*map(address_of, managers)} - opened))
    by_hand = f", and in that of {rest}, as with 'ufw allow {TOKEN_PORT}/tcp'" if rest else ""
    say(
        f"The managers listen on TCP port {TOKEN_PORT}, for remote tokens only. Open it in your"
        f" provider's firewall{by_hand}.\nStore the token as the pipeline's secret STACK_TOKEN.",
        err=True,
    )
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
