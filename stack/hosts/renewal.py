"""Brings back the nodes whose certificates have expired, for ``stack cluster renew``.

The signer is the manager with the newest copy of the cluster's state. Its list of nodes decides who
is a member, since a removed manager still finds itself in its own copy. If there is no leader, the
signer first gives the managers provisional certificates, with which they elect one. The leader then
issues and records all lasting certificates. Nothing is remembered between runs.
"""

import time
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from stack.engine.client import EngineClient
from stack.engine.payloads import Node, node_name
from stack.engine_api.wording import counted
from stack.errors import StackError
from stack.hosts.destination import Destination, address_of, parse_destination
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host, HostError
from stack.hosts.node_certificate import NodeCertificate, Standing

CLOCK_TOLERANCE_S: Final = 900
"""Hosts whose clocks are this close to ours accept each other's provisional certificates."""

_POLL_S: Final = 1.0
_AGAIN: Final = "run the same command again"


def missing_majority(nodes: Iterable[Node], answering: Collection[str]) -> str:
    """Say which managers are missing for an election; "" if those with these IDs suffice."""
    voters = [node for node in nodes if node["IsVoter"]]
    missing = sorted(node_name(node) for node in voters if node["ID"] not in answering)
    needed = len(voters) // 2 + 1
    if len(voters) - len(missing) >= needed:
        return ""
    managers = counted(len(voters), "manager")
    return f"{needed} of {managers} must take part: missing {', '.join(missing)}"


def wrong_clock(host_s: float, own_s: float) -> str:
    """Say that a host's clock differs too much from this machine's; "" if it does not."""
    if abs(host_s - own_s) <= CLOCK_TOLERANCE_S:
        return ""
    direction = "ahead of" if host_s > own_s else "behind"
    return (
        f"its clock is {abs(host_s - own_s) / 3600:.1f} hours {direction} this machine's, so its"
        " certificate cannot be judged: set the wrong clock, for example with NTP"
    )


class Renewal:
    """One run of the command."""

    def __init__(
        self,
        client: EngineClient,
        fleet: Fleet,
        *,
        user: str,
        unlock_key: Callable[[], str],
        now_s: Callable[[], float],
        timeout_s: float,
    ) -> None:
        """Prepare to log in as `user` where a node has no recorded login.

        `unlock_key` is called only if a manager is locked. `now_s` is this machine's Unix time.
        """
        self._client = client
        self._fleet = fleet
        self._user = user
        self._unlock_key = unlock_key
        self._now_s = now_s
        self._timeout_s = timeout_s
        # The signer, and the keys of the mappings, are IDs of nodes.
        self._signer = ""
        self._names: dict[str, str] = {}  # of all nodes that were visited
        self._hosts: dict[str, Host] = {}
        self._certificates: dict[str, NodeCertificate] = {}
        self._standings: dict[str, Standing] = {}
        self._failed: set[str] = set()
        self._away: set[str] = set()  # expired or not connected at some time during this run

    def run(self) -> list[str]:
        """Renew what has expired, and return the names of the nodes that are back.

        Raises:
            StackError: a node is not back. The others are, if the managers have a majority.
        """
        first = self._visit_first_manager()
        self._find_signer()
        self._visit(self._absent())  # before the election, after which their absence counts
        if not self._standings[self._signer].has_leader:
            self._elect_leader()
            self._visit(self._absent())
        members = [node_id for node_id in self._names if node_id in self._listed()]
        away = [one for one in self._answering(members) if one in self._away]
        self._each(away, self._renew)
        self._each(away, self._wait_connected)
        if failed := set(members).difference(self._answering(members)):
            names = ", ".join(sorted(self._names[node_id] for node_id in failed))
            raise StackError(
                f"not back: {names}; once that is switched on or repaired, {_AGAIN}."
                " 'stack node rm' removes a node that is gone for good"
            )
        if first not in members:
            raise StackError(
                f"{self._hosts[first].name} was removed from the cluster, and gets no certificate:"
                " run 'stack cluster leave --force' there, and add it again"
            )
        return sorted(self._names[node_id] for node_id in away)

    def _visit_first_manager(self) -> str:
        """Make the manager that the client talks to the signer for now, and return its ID."""
        swarm = self._client.info().get("Swarm") or {}
        if not swarm.get("ControlAvailable") and swarm.get("LocalNodeState") != "locked":
            raise StackError(
                f"{self._client.endpoint.url} is not a manager: name one with -H ssh://USER@HOST"
            )
        node_id: str = swarm["NodeID"]
        if node_id not in self._fleet.locate(self._client, []):
            raise StackError("this command needs SSH: name a manager with -H ssh://USER@HOST")
        self._visit([{"ID": node_id, "ManagerStatus": {"Addr": ""}}])
        if not self._answering([node_id]):
            raise StackError(
                f"nothing was renewed: repair {self._hosts[node_id].name}, or name another manager"
                " with -H ssh://USER@HOST"
            )
        self._signer = node_id
        if node_id in self._listed():
            self._names[node_id] = node_name(self._listed()[node_id])
        return node_id

    def _find_signer(self) -> None:
        """Go from manager to manager, until one has a leader or none has a newer state."""
        while not self._standings[self._signer].has_leader:
            managers = [node for node in self._listed().values() if node.get("ManagerStatus")]
            self._visit(managers)
            candidates = [self._signer, *self._answering(node["ID"] for node in managers)]
            newest = max(candidates, key=lambda one: _rank(self._standings[one]))
            if newest == self._signer:
                return
            self._signer = newest

    def _listed(self) -> Mapping[str, Node]:
        """Return the signer's nodes by ID."""
        return {node["ID"]: node for node in self._standings[self._signer].nodes}

    def _absent(self) -> list[Node]:
        """Return the nodes that may need a certificate; without a leader, any of them may."""
        nodes = [node for node in self._listed().values() if _is_expected(node)]
        if not self._standings[self._signer].has_leader:
            return nodes
        return [
            node
            for node in nodes
            if node["IsCertificateExpired"] or node["Status"].get("State") != "ready"
        ]

    def _visit(self, nodes: Iterable[Node]) -> None:
        """Log in to the hosts that were not visited yet, unlock managers, and ask the nodes."""
        new = {node["ID"]: node for node in nodes if node["ID"] not in self._names}
        destinations = self._fleet.locate(self._client, list(new.values()))
        managers = [node_id for node_id, node in new.items() if node.get("ManagerStatus")]
        for node_id, node in new.items():
            self._names[node_id] = node_name(node)
            if node_id not in destinations:
                # Parsing checks the address, which the node has reported itself.
                login = Destination(address_of(node), self._user)
                destinations[node_id] = parse_destination(str(login))
        self._fleet.managers |= {destinations[node_id] for node_id in managers}
        hosts = self._fleet.connect(destinations[node_id] for node_id in new)
        self._hosts.update(zip(new, hosts, strict=True))
        self._each(new, self._meet)
        # A worker that claims to be locked does not get the key.
        locked = [one for one in self._answering(managers) if self._standings[one].is_locked]
        if locked:
            key = self._unlock_key()
            self._each(locked, lambda node_id: self._unlock(node_id, key))

    def _meet(self, node_id: str) -> None:
        self._certificates[node_id] = NodeCertificate(self._hosts[node_id], node_id)
        if problem := wrong_clock(self._ask(node_id).time_s, self._now_s()):
            raise HostError(problem)

    def _ask(self, node_id: str) -> Standing:
        standing = self._certificates[node_id].standing()
        self._standings[node_id] = standing
        if _is_away(standing):
            self._away.add(node_id)
        return standing

    def _unlock(self, node_id: str, key: str) -> None:
        self._certificates[node_id].unlock(key)
        self._hosts[node_id].say("unlocked")
        self._ask(node_id)

    def _elect_leader(self) -> None:
        """Give provisional certificates to the managers, and wait until one of them leads."""
        nodes = self._listed().values()
        voters = self._answering(node["ID"] for node in nodes if node["IsVoter"])
        if reason := missing_majority(nodes, voters):
            raise StackError(f"nothing was renewed, as {reason}; once they answer, {_AGAIN}")
        self._each(voters, lambda node_id: self._carry(node_id, "provisional"))
        self._hosts[self._signer].say("waiting for the managers to elect a leader")
        if reason := self._wait(lambda: "" if self._ask(self._signer).has_leader else "no leader"):
            raise StackError(
                f"stopped after {self._timeout_s:g} s: {reason}; see 'stack cluster doctor', and"
                f" {_AGAIN}"
            )

    def _carry(self, node_id: str, step: str) -> None:
        """Take a node's application to the signer, if it has one, and the certificate back."""
        if application := self._standings[node_id].application:
            grant = self._certificates[self._signer].step(step, application)
            self._certificates[node_id].step("install", grant)

    def _renew(self, node_id: str) -> None:
        standing = self._ask(node_id)  # the leader may have renewed its own certificate by now
        if standing.is_locked:
            raise HostError("it is locked, and no longer a manager: 'stack cluster unlock' there")
        self._carry(node_id, "issue")

    def _wait_connected(self, node_id: str) -> None:
        def why_not() -> str:
            standing = self._ask(node_id)
            if not _is_away(standing):
                return ""
            return f"it {standing.problem or 'has no connection to the managers'}"

        if reason := self._wait(why_not):
            raise HostError(f"not back after {self._timeout_s:g} s: {reason}")
        self._hosts[node_id].say(f"{self._names[node_id]} is back with a valid certificate")

    def _wait(self, why_not: Callable[[], str]) -> str:
        """Poll until there is no reason to wait; return the last one when the time is over."""
        deadline = time.monotonic() + self._timeout_s
        while True:
            reason = why_not()
            if not reason or time.monotonic() > deadline:
                return reason
            time.sleep(_POLL_S)

    def _answering(self, node_ids: Iterable[str]) -> list[str]:
        """Return those of the nodes that were visited and have not failed."""
        return [
            node_id
            for node_id in node_ids
            if node_id in self._standings and node_id not in self._failed
        ]

    def _each(self, node_ids: Iterable[str], work: Callable[[str], None]) -> None:
        """Work on some nodes at once; one that fails drops out.

        Its host does not, because a stale list may name a former node of a member's host.
        """
        of_host: dict[Host, list[str]] = {}
        for node_id in node_ids:
            if node_id not in self._failed:
                of_host.setdefault(self._hosts[node_id], []).append(node_id)

        def attempt(host: Host) -> None:
            for node_id in of_host[host]:
                try:
                    work(node_id)
                except HostError as error:
                    self._failed.add(node_id)
                    host.say(f"failed: {error}")

        self._fleet.each(of_host, attempt)


def _rank(standing: Standing) -> tuple[tuple[int, ...], bool]:
    return standing.version, standing.has_leader


def _is_away(standing: Standing) -> bool:
    return standing.application is not None or not standing.is_connected


def _is_expected(node: Node) -> bool:
    """Whether a node has ever connected, and has not left the cluster since."""
    return bool(address_of(node)) and not node["HasLeft"]
