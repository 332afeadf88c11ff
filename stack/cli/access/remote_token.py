"""Prints a remote token, opens the managers' firewalls for it, and tests the token.

A remote token is a deploy token that includes the managers' addresses and key fingerprint.
`stack.engine.endpoint` reads the text: ``stk_ID_SECRET.FINGERPRINT@HOST+HOST``.
"""

from stack.cli.nodes.node_hosts import open_fleet
from stack.console.command_context import print_warnings
from stack.console.manager_hosts import hosts_of, is_public
from stack.console.remembered_manager import FollowingClient
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import StackError
from stack.hosts.token_port import open_firewalls


def hand_out(client: EngineClient, made: Json) -> None:
    """Print the text of a new or rotated token; everything else goes to standard error."""
    managers = client.nodes({"role": "manager"})
    known_hosts = hosts_of(managers)
    hosts = made["Addresses"] or known_hosts
    text = f"{made['Token']}.{made['Fingerprint']}@{'+'.join(hosts)}"
    say(text)
    if not made["Addresses"] and not any(map(is_public, hosts)):
        holder = "a laptop in another network" if made.get("Personal") else "a hosted runner"
        remedy = f"for {holder}, replace them after the @ with public ones"
        print_warnings([f"the managers' addresses are private: {remedy}"])
    with open_fleet(err=True) as fleet:
        say(open_firewalls(client, fleet, managers), err=True)
    if made.get("Personal"):
        say(f"Send the token to {made['Name']} in private, for 'stack team login'.", err=True)
    else:
        say("Store the token as the pipeline's secret STACK_TOKEN.", err=True)
    _try_token(text)


def _try_token(text: str) -> None:
    """Connect as a pipeline would, and warn if that fails."""
    try:
        with FollowingClient.at(None, text) as pipeline:
            pipeline.request("GET", "/_ping")
    except StackError as error:
        remedy = "check firewalls and addresses, then 'journalctl -u stackd' on a manager"
        print_warnings([f"the token does not work from here yet ({remedy}): {error}"])
