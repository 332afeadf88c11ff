"""Upgrades all nodes to the release of a package, while their containers keep running.

`stack.hosts.upgrade_order` decides which nodes are next, and `stack.hosts.restarts` waits for
them. Nothing is remembered between runs: a node is due if it has other code, or is unhealthy.
"""

from collections.abc import Collection
from typing import Final

from stack.engine.client import EngineClient
from stack.engine.payloads import Node
from stack.engine_api.releases import is_older
from stack.engine_api.user_chain import rules_that_begin_to_count
from stack.errors import StackError
from stack.hosts.destination import SSH_LABEL
from stack.hosts.fleet import AT_ONCE, Fleet
from stack.hosts.package import Packages
from stack.hosts.restarts import AGAIN, NodeHosts
from stack.hosts.upgrade_order import (
    Member,
    has_other_code,
    member_of,
    reason_to_wait,
    steps,
)
from stack.hosts.user_rules import read_listings

_FIRST_WITH_OWNERS_RULES: Final = "0.8.0.dev"
"""From this release on, the rules in DOCKER-USER count for published ports."""


class Upgrade:
    """One run: `survey`, which changes nothing, then `bring` and `restart_all`."""

    def __init__(
        self,
        client: EngineClient,
        fleet: Fleet,
        packages: Packages,
        *,
        batch: int,
        timeout_s: float,
    ) -> None:
        """Restart `batch` workers at a time, and wait at most `timeout_s` for each step."""
        self._client = client
        self._packages = packages
        self._batch = batch
        self._hosts = NodeHosts(client, fleet, timeout_s=timeout_s, at_once=max(AT_ONCE, batch))
        # The keys and members of the following are IDs of nodes.
        self._due: dict[str, Member] = {}  # still to be restarted
        self._broken: set[str] = set()  # managers that did not answer at the start
        self._skipped: Collection[str] = ()
        self._directories: dict[str, str] = {}  # where the new package was unpacked
        self.new_rules: dict[str, list[str]] = {}
        """The owner's rules that begin to count, as `survey` has found them."""

    def survey(self, nodes: list[Node], skipped: Collection[str], user: str) -> list[list[Member]]:
        """Log in to the hosts, and return the steps as they would be now.

        `skipped` has IDs of nodes. `user` logs in where only a node's address is known.

        Raises:
            StackError: a host cannot be reached or does not suit.
        """
        self._skipped = skipped
        members = [member_of(node) for node in nodes if node["ID"] not in skipped]
        self._due = {one.id: one for one in members if self._difference(one) or one.trouble}
        # Before a manager restarts, all managers are asked on their hosts whether they answer.
        asks_managers = any(one.is_manager for one in self._due.values())
        needed = [
            one for one in members if one.id in self._due or (asks_managers and one.is_manager)
        ]
        self._hosts.connect(needed, nodes, user)

        def look_at(one: Member) -> None:
            host = self._hosts[one.id].host
            self._hosts.read_installation(one)
            if has_other_code(one, self._packages.version, self._packages.codes):
                host.say(f"{one.name} runs another build of {one.version}")
            self._packages.fitting(host)
            if one.is_manager and self._hosts.why_silent(one):
                self._broken.add(one.id)
                self._due[one.id] = one
            counts_rules = not is_older(self._packages.version, _FIRST_WITH_OWNERS_RULES)
            if one.id in self._due and counts_rules:
                self.new_rules[one.id] = rules_that_begin_to_count(*read_listings(host))

        if failed := self._hosts.each(needed, look_at):
            raise StackError(
                f"nothing was changed, as {_names(failed)} cannot be upgraded: --skip leaves a node"
                f" out; --user, or the node's label {SSH_LABEL}=USER@HOST, says how to log in"
            )
        return steps(self._due.values(), self._batch, self._broken)

    def bring(self) -> None:
        """Unpack the package on all hosts that are due, beside the running release.

        Raises:
            StackError: that failed on one.
        """

        def unpack(one: Member) -> None:
            self._directories[one.id] = self._packages.bring(self._hosts[one.id].host)

        if failed := self._hosts.each(list(self._due.values()), unpack):
            raise StackError(f"no node was restarted, as {_names(failed)} did not get the package")

    def restart_all(self) -> None:
        """Restart the nodes from the new package, step by step.

        Raises:
            StackError: a node did not come back, or a manager is missing; no other one follows.
        """
        self._hosts.fetch_unlock_key()
        while self._due:
            group = self._next_step()
            for one in group:
                self._hosts[one.id].host.say(f"restarting the {one.role} {one.name}")
            if failed := self._hosts.each(group, self._restart):
                message = f"stopped at {_names(failed)}; once that is repaired, {AGAIN}"
                first = failed[0]
                before = self._hosts[first.id].programs
                if before != f"{self._directories[first.id]}/bin":
                    message += (
                        f". 'sudo {before}/stackd install' on {first.name} restores its version"
                    )
                raise StackError(message)
            for one in group:
                del self._due[one.id]

    def _difference(self, one: Member) -> str:
        """Return how a node's release differs from that of the packages, "" if it does not."""
        if one.version != self._packages.version:
            return f"still reports {one.version}"
        if has_other_code(one, self._packages.version, self._packages.codes):
            return f"still runs another build of {one.version}"
        return ""

    def _next_step(self) -> list[Member]:
        """Wait until the next group of nodes may restart, and return it.

        The group is chosen anew at each poll, because another manager may lead by then.
        """
        group: list[Member] = []

        def why_not() -> str:
            nonlocal group
            # Asking may take long, so it comes first: the decision needs a fresh list of nodes.
            silent = self._silent_managers()
            members = [member_of(node) for node in self._client.nodes()]
            self._due = {one.id: one for one in members if one.id in self._due}  # some may be gone
            broken = self._broken.intersection(silent)
            groups = steps(self._due.values(), self._batch, broken)
            group = groups[0] if groups else []
            return reason_to_wait(group, members, silent, broken, self._skipped)

        if reason := self._hosts.wait(why_not):
            raise StackError(f"stopped, as {reason}; once it is back, {AGAIN}")
        return group

    def _restart(self, one: Member) -> None:
        """Install the package on a node, and wait until it is steadily well."""
        installed = self._hosts[one.id]
        version = self._packages.version
        accepts_rules = bool(self.new_rules.get(one.id))  # the user has seen them
        installed.replace_by(self._directories[one.id], accepts_rules=accepts_rules)
        self._hosts.wait_until_well(one, self._difference)
        installed.remove_older_packages(self._directories[one.id])
        installed.host.say(f"{one.name} runs {version}")
        if installed.programs.startswith("/usr/lib/stackyard/"):
            installed.host.say("the .deb stays as it is, and is no longer used")

    def _silent_managers(self) -> dict[str, str]:
        """Return why managers do not answer, by ID; none is asked if only workers are due."""
        if not any(one.is_manager for one in self._due.values()):
            return {}
        return self._hosts.silent_managers()


def _names(members: list[Member]) -> str:
    return ", ".join(one.name for one in members)
