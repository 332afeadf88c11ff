"""Carries out ``stack node add --replace``, around the steps that add any host.

1. It shows what becomes of the dead node's data, and asks.
2. `stack.hosts.adding` checks the new host and its ports, and installs it.
3. The succession (`stack.hosts.succession`) is stored, and the dead node is removed.
4. The new host joins, paused, and then gets the labels and the availability.
5. The volumes are restored, the old address loses its ports, and the succession is deleted.

The cluster is unchanged until step 3, and from then on a second run finds the succession. The dead
node goes before the new one joins, so they may share a name or an address. Services wait for their
data throughout, because a volume's home stays with the removed node until a restore changes it.
"""

from typing import Final

from msgspec.structs import replace

from stack.console.command_context import print_warnings
from stack.console.confirmation import confirm
from stack.console.node_options import DEFAULT_LISTEN_ADDR
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, node_name
from stack.errors import StackError
from stack.features.backups.lost_node import LostVolumes, choose_sources, settled_volumes
from stack.hosts import replacement
from stack.hosts.adding import Request
from stack.hosts.destination import address_of
from stack.hosts.fleet import Fleet
from stack.hosts.former_addresses import close_firewalls
from stack.hosts.nodes import change_spec
from stack.hosts.ports import Peer
from stack.hosts.succession import (
    Succession,
    about_constraints,
    about_inheritance,
    about_left_volumes,
    about_missing_data,
    succession_of,
    volumes_of_each_node,
)
from stack.hosts.token_port import has_remote_tokens

_WITHOUT_BACKUP: Final = ("lost", "blocked")
"""The outcomes of the managers' forecast for data that no restore brings back."""


def offer_takeover(survivor: EngineClient, replaced: str) -> bool:
    """Make a manager without a majority the only one, if the person at the terminal agrees.

    Returns whether the node to replace was a manager, which its entry no longer says afterwards.

    Raises:
        StackError: the user declines, or the managers have a majority again.
    """
    info = survivor.info()
    former_ids = {manager["NodeID"] for manager in info["Swarm"].get("RemoteManagers") or ()}
    name = info.get("Name") or survivor.endpoint.url
    question = (
        f"The managers have no majority, so {replaced} cannot be replaced yet.\n"
        f"{name} can go on as the only manager, with the state it has. First switch the missing"
        " managers off at your provider:\nif they are only cut off, services will run twice.\n"
        f"Let {name} take over?"
    )
    confirm(question, yes=False)
    survivor.init_cluster({"ListenAddr": DEFAULT_LISTEN_ADDR, "ForceNewCluster": True})
    say(one_line(f"{name} is the only manager now."))
    node, _ = replacement.find_replaced(survivor, replaced)
    return node is not None and node["ID"] in former_ids


class Replacement:
    """One run of the command."""

    def __init__(self, client: EngineClient, name: str, request: Request, *, yes: bool) -> None:
        """Find the dead node, show what will happen, and ask.

        Raises:
            StackError: the node is not dead, or the user does not agree.
        """
        self._client = client
        self._request = request
        [self._destination] = request.addresses
        node, stored = replacement.find_replaced(client, name)
        if node is not None:
            self._succession = self._agree_on(node, stored, yes=yes)
        else:
            assert stored is not None
            self._succession = self._with_options(stored)
            say(one_line(f"An earlier run has removed {stored.name}; this one continues."))
            say(one_line(about_inheritance(self._succession, str(self._destination))))

    @property
    def request(self) -> Request:
        """How the new host is to be added."""
        managers = 1 if self._succession.role == "manager" else 0
        return self._request._replace(managers=managers, availability="pause")

    def make_way(self, new: Peer) -> None:
        """Remove the dead node, now that the new host is ready to join."""
        if new.node_id and new.address != self._succession.new_address:
            raise StackError(
                f"{self._destination} is node {new.name} already: --replace needs a host that is in"
                " no cluster"
            )
        self._succession = replace(self._succession, new_address=new.address)
        replacement.retire(self._client, self._succession, self._request.timeout_s)
        say(one_line(f"The old node {self._succession.name} is removed."))

    def finish(self, fleet: Fleet, successor_id: str) -> None:
        """Give the joined node all that it inherits.

        Raises:
            StackError: a step has failed, or a service needs the user; the notes say which.
        """
        client = self._client
        succession = self._succession
        replacement.hand_over(client, succession, successor_id)
        successor = client.node(successor_id)
        failures = LostVolumes(client, succession, successor, self._request.timeout_s).restore()
        remaining = [
            *failures,
            *self._close_old_ports(fleet),
            *about_missing_data(client.volumes(), succession, successor),
            *about_constraints(succession, client.services(), successor),
        ]
        self._advise_on_address()
        done = f"{node_name(successor)} has replaced the old node {succession.name}"
        if failures:
            error = StackError("some data is not back yet: run the same command again to finish")
        else:
            replacement.forget(client, succession)
            error = StackError(f"{done}, but this is left for you to do:")
        for line in remaining:
            error.add_note(one_line(line))
        if remaining:
            raise error
        say(one_line(f"{done}. 'stack ls' shows when its services have started."))

    def _agree_on(self, node: Node, stored: Succession | None, *, yes: bool) -> Succession:
        """Show what the replacement of a node means, and return it if the user agrees."""
        client = self._client
        if stored is not None and node["Status"]["State"] != "down":
            change_spec(client, node["ID"], {}, Role=stored.former_role)
            replacement.forget(client, stored)
            say(one_line(f"{stored.name} is back, and stays a {stored.former_role}."))
        replacement.check_down(node)
        replacement.check_switched_off(node, self._destination)
        listed = settled_volumes(client, node["ID"], self._request.timeout_s)
        services = client.services()
        succession = succession_of(node, services, choose_sources(client, listed, node["ID"]))
        if stored is not None:  # that run may have demoted the node
            succession = replace(succession, role=stored.role, former_role=stored.former_role)
        succession = self._with_options(succession)
        say(one_line(about_inheritance(succession, str(self._destination))))
        lost = self._show_data(node, listed)
        print_warnings(about_constraints(succession, services))
        unnamed = [f"{name}, which no backup brings back" for name in lost]
        confirm(f"Remove {succession.name} for good, and replace it?", yes=yes, unnamed=unnamed)
        return succession

    def _with_options(self, succession: Succession) -> Succession:
        """Let --managers and --availability take precedence over what the dead node had."""
        if self._request.managers is not None:
            succession = replace(succession, role="manager" if self._request.managers else "worker")
        if self._request.availability:
            succession = replace(succession, availability=self._request.availability)
        return succession

    def _show_data(self, node: Node, listed: Json) -> list[str]:
        """Print what becomes of a dead node's data, and return that which does not come back."""
        forecast = self._client.request("GET", f"/stackyard/nodes/{node['ID']}/loss")
        effects = [one for one in forecast["Effects"] if one["Kind"] in ("data", "backups")]
        lines = [f"{one['Name']}: {one['Text']}" for one in effects]
        lost = [one["Name"] for one in effects if one["Outcome"] in _WITHOUT_BACKUP]
        for name in volumes_of_each_node(listed, node["ID"]):
            if name not in lost:
                lost.append(name)
                lines.append(f"{name}: Each node has its own, and the new node's starts empty.")
        lines += about_left_volumes(listed, node["ID"])
        say(one_line(f"Data on {node_name(node)}:"))
        for line in lines or ["none"]:
            say(f"  {one_line(line)}")
        return lost

    def _close_old_ports(self, fleet: Fleet) -> list[str]:
        """Close the firewalls to the old address unless a node has it; return what has failed."""
        address = self._succession.address
        if not address or address in map(address_of, self._client.nodes()):
            return []
        command = f"`stack node close-ports {address}`"
        try:
            hosts = close_firewalls(self._client, fleet, [address], expects_rules=False)
        except StackError as error:  # nodes without a login have got no rules from us
            print_warnings([f"{command}: {error}"])
            return []
        failed = (host for host in hosts if host in fleet.failures)
        return [f"{host.name} may still admit {address}: run {command}" for host in failed]

    def _advise_on_address(self) -> None:
        old = self._succession.address
        new = self._succession.new_address
        if not old or old == new:
            return
        say(f"Change {old} to {new} in your DNS records, load balancer and provider's firewall.")
        if self._succession.role == "manager" and has_remote_tokens(self._client):
            say("Also change the managers' addresses after the @ in each pipeline's STACK_TOKEN.")
