"""Reaches the hosts of nodes that restart one after the other, and waits until they are back.

`stack.hosts.upgrade` and `stack.hosts.reboot` both work through it. `stack.hosts.installed` has the
scripts that it runs on a host.
"""

import time
from collections.abc import Callable, Collection
from typing import Final

from stack.engine.client import EngineClient
from stack.engine.payloads import Node
from stack.errors import EngineError, EngineUnreachable, StackError
from stack.hosts.destination import Destination, address_of, parse_destination
from stack.hosts.fleet import AT_ONCE, Fleet
from stack.hosts.host import HostError
from stack.hosts.installed import Installed, installed_on
from stack.hosts.upgrade_order import Member, member_of

AGAIN: Final = "run the same command again to continue"

STEADY_S: Final = 3.0
"""A node must be well for so long, without a restart, before the next one's turn."""

_POLL_S: Final = 1.0


class NodeHosts:
    """The hosts of some nodes with their installations, by the IDs of the nodes."""

    def __init__(
        self, client: EngineClient, fleet: Fleet, *, timeout_s: float, at_once: int = AT_ONCE
    ) -> None:
        """Work on `at_once` hosts at a time, and let each wait last at most `timeout_s`."""
        self._client = client
        self._fleet = fleet
        self._timeout_s = timeout_s
        self._at_once = at_once
        self._managers: Collection[Member] = ()  # those whose hosts are asked whether they answer
        self._unlock_key = ""
        self._hosts: dict[str, Installed] = {}

    def __getitem__(self, node_id: str) -> Installed:
        """Return a node's installation, which has only its host until `read_installation`."""
        return self._hosts[node_id]

    def connect(self, members: list[Member], nodes: list[Node], user: str) -> None:
        """Log in to the hosts of `members`; `user` is for those that have no recorded login."""
        self._managers = [one for one in members if one.is_manager]
        destinations = self._fleet.locate(self._client, nodes)
        addresses = {node["ID"]: address_of(node) for node in nodes}
        for one in members:
            if one.id not in destinations:
                if not (address := addresses[one.id]):
                    raise StackError(f"node {one.name} has no address yet: --skip {one.name}")
                # Parsing checks the address, which the node has reported itself.
                destinations[one.id] = parse_destination(str(Destination(address, user)))
        self._fleet.managers |= {destinations[one.id] for one in self._managers}
        hosts = self._fleet.connect(destinations[one.id] for one in members)
        for one, host in zip(members, hosts, strict=True):
            self._hosts[one.id] = Installed(host, programs="", socket="")

    def read_installation(self, one: Member) -> None:
        """Read how a node is installed.

        Raises:
            HostError: it has no installation, or its host is another node.
        """
        self._hosts[one.id] = installed_on(self._hosts[one.id].host, one.id)

    def fetch_unlock_key(self) -> None:
        """Get the key of autolock, with which managers are unlocked from now on."""
        self._unlock_key = self._client.unlock_key()

    def silent_managers(self) -> dict[str, str]:
        """Return why managers do not answer, by ID."""
        reasons = {one.id: self.why_silent(one) for one in self._managers}
        return {node_id: reason for node_id, reason in reasons.items() if reason}

    def why_silent(self, manager: Member) -> str:
        """Return why a manager does not answer on its own host, "" if it does."""
        try:
            self._hosts[manager.id].host.reconnect()
            self._hosts[manager.id].ask_manager(self._unlock_key)
        except HostError as error:
            return f"manager {manager.name} does not answer: {error}"
        return ""

    def wait_until_well(
        self,
        one: Member,
        objection: Callable[[Member], str] = lambda _: "",
        *,
        steadily: bool = True,
    ) -> None:
        """Unlock a node, and wait until it is well and `objection` returns "" for it.

        Raises:
            HostError: the time is over.
        """
        installed = self._hosts[one.id]
        well_since: dict[str, float] = {}  # keyed by `processes`, so a restart resets the time

        def why_not() -> str:
            processes = installed.processes()
            if one.is_manager:
                installed.ask_manager(self._unlock_key)
            now = member_of(client.node(one.id))
            if problem := now.trouble or objection(now):
                well_since.clear()
                return f"it {problem}"
            since = well_since.setdefault(processes, time.monotonic())
            is_steady = time.monotonic() - since >= STEADY_S
            return "" if is_steady or not steadily else "its services keep restarting"

        with self._client.another() as client:
            reason = self.wait(why_not)
        if reason:
            logged = installed.last_log_line()
            raise HostError(
                f"not back after {self._timeout_s:g} s: {reason}"
                + (f"; its last log line: {logged}" if logged else "")
            )

    def wait(self, why_not: Callable[[], str]) -> str:
        """Poll until there is no reason to wait; return the last one when the time is over."""
        deadline = time.monotonic() + self._timeout_s
        while True:
            try:
                reason = why_not()
            except (EngineError, EngineUnreachable, HostError) as error:  # as during an election
                reason = str(error)
            if not reason or time.monotonic() > deadline:
                return reason
            time.sleep(_POLL_S)

    def each(self, members: list[Member], work: Callable[[Member], None]) -> list[Member]:
        """Work on the hosts of some nodes at once; return those for which that failed."""
        of_host = {self._hosts[one.id].host: one for one in members}
        done = self._fleet.each(of_host, lambda host: work(of_host[host]), at_once=self._at_once)
        # If two nodes have the same host, only one of them is worked on, and the other has failed.
        succeeded = {of_host[host].id for host in done}
        return [one for one in members if one.id not in succeeded]
