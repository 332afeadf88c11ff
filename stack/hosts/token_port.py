"""Opens the port for remote tokens in the firewalls of managers, over SSH."""

from collections.abc import Sequence

from stack.engine.client import EngineClient
from stack.engine.payloads import Node
from stack.engine_api.well_known import TOKEN_PORT
from stack.errors import NotFound
from stack.hosts.destination import address_of
from stack.hosts.fleet import Fleet
from stack.hosts.steps import open_token_port


def has_remote_tokens(client: EngineClient) -> bool:
    """Whether the managers listen on the port; personal tokens are remote tokens too."""
    try:
        tokens = client.tokens()
    except NotFound:  # a Docker Swarm has no tokens
        return False
    return any(token.get("Fingerprint") for token in tokens)


def open_firewalls(client: EngineClient, fleet: Fleet, managers: Sequence[Node]) -> str:
    """Open the port on these managers, and return a sentence about what is left to the user."""
    destinations = fleet.locate(client, managers)
    addresses = {
        destinations[manager["ID"]]: address_of(manager)
        for manager in managers
        if manager["ID"] in destinations
    }
    reached = fleet.connect(addresses)
    fleet.each(reached, lambda host: open_token_port(host, addresses[host.destination]))
    opened = {addresses[host.destination] for host in fleet.working(reached)}
    closed = ", ".join(sorted(set(map(address_of, managers)) - opened))
    by_hand = f", and in that of {closed}, as with 'ufw allow {TOKEN_PORT}/tcp'" if closed else ""
    return (
        f"The managers listen on TCP port {TOKEN_PORT}, for remote tokens only. Open it in your"
        f" provider's firewall{by_hand}."
    )
