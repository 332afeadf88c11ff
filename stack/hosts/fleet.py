"""Works on many hosts at once. A host that fails drops out, and the others continue."""

import functools
import tempfile
import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, Self

from stack.engine.client import EngineClient
from stack.engine.endpoint import STACKD_SOCKET
from stack.engine.payloads import Node
from stack.errors import StackError
from stack.hosts.destination import THIS_HOST, Destination, remembered_destination
from stack.hosts.host import Host, LoginRefused

AT_ONCE: Final = 8
"""Below the ten logins at a time that a jump host's sshd accepts by default."""

_MAX_LINE: Final = 600  # characters


class Fleet:
    """The hosts of one command; `failures` has the reason of each that dropped out."""

    def __init__(
        self, report: Callable[[str, str], None], password: Callable[[str], str], *, may_ask: bool
    ) -> None:
        """Prepare to connect.

        Args:
            report: shows a host's name and a line of its progress; it has to escape both.
            password: returns sudo's password for the "managers" or the "workers", "" if there is
                none. Called at most once for each, so that no worker needs to see the managers'.
            may_ask: whether ssh may ask on the terminal, as for a passphrase.
        """
        self.failures: dict[Host, StackError] = {}
        # These hosts get the managers' password, so a host's claim to be a manager does not count.
        self.managers: set[Destination | None] = set()
        self._report = report
        self._password_of = functools.cache(password)
        self._may_ask = may_ask
        self._hosts: dict[Destination, Host] = {}
        self._printing = threading.Lock()
        self._directory = tempfile.TemporaryDirectory(dir="/tmp")  # paths of sockets must be short

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._close()
        self._directory.cleanup()

    def connect(self, destinations: Iterable[Destination]) -> list[Host]:
        """Log in and become root; return a host for each destination, failed ones too.

        All questions are asked here, one at a time.
        """
        wanted = list(destinations)
        new = [self._add(one) for one in dict.fromkeys(wanted) if one not in self._hosts]
        asking: list[Host] = []

        def log_in(host: Host) -> None:
            try:
                host.connect()
            except LoginRefused:
                if not self._may_ask:
                    raise
                asking.append(host)

        self.each(new[:1], log_in)  # alone, as a jump host may have questions
        self.each(new[1:], log_in)
        self.each(asking, lambda host: host.connect(may_ask=True), at_once=1)
        needs_password = self.each(new, Host.needs_password)
        locked = [host for host in needs_password if needs_password[host]]
        passwords = {
            host: self._password_of("managers" if host.destination in self.managers else "workers")
            for host in locked
        }
        self.each(locked, lambda host: host.use_password(passwords[host]))
        return [self._hosts[one] for one in wanted]

    def locate(self, client: EngineClient, nodes: Sequence[Node]) -> dict[str, Destination]:
        """Return the known SSH destinations by node ID, and add those of managers to `managers`.

        The node that `client` talks to is reached the way `client` reaches it, and the others as
        their labels say. This also pins `client` to that node, so that it does not switch to
        another manager.
        """
        found: dict[str, Destination] = {}
        for node in nodes:
            destination = remembered_destination(node)
            if destination is not None:
                found[node["ID"]] = destination
            if node.get("ManagerStatus"):
                self.managers.add(destination)
        client.is_pinned = True
        endpoint = client.endpoint
        own_id = (client.info().get("Swarm") or {}).get("NodeID", "")
        if endpoint.scheme == "unix" and endpoint.address == STACKD_SOCKET:
            found[own_id] = THIS_HOST
        elif endpoint.scheme == "ssh" and not endpoint.path:
            found[own_id] = Destination(endpoint.address, endpoint.user, endpoint.port)
        self.managers.add(found.get(own_id))
        return found

    def each[Result](
        self, hosts: Iterable[Host], work: Callable[[Host], Result], *, at_once: int = AT_ONCE
    ) -> dict[Host, Result]:
        """Run `work` on the hosts that have not failed yet, and return the successful results.

        A `StackError` of the work is reported as that host's failure.
        """
        results: dict[Host, Result] = {}

        def attempt(host: Host) -> None:
            try:
                results[host] = work(host)
            except StackError as error:
                self.fail(host, error)

        hosts = self.working(hosts)
        with ThreadPoolExecutor(max(at_once, 1)) as threads:
            try:
                list(threads.map(attempt, hosts))
            except BaseException:  # also Ctrl-C: the threads end with their connections
                threads.shutdown(wait=False, cancel_futures=True)
                self._close()
                raise
        return {host: results[host] for host in hosts if host in results}

    def working(self, hosts: Iterable[Host]) -> list[Host]:
        """Return those of the hosts that have not failed."""
        return [host for host in dict.fromkeys(hosts) if host not in self.failures]

    def fail(self, host: Host, error: StackError) -> None:
        """Let a host drop out."""
        self.failures[host] = error
        host.say(f"failed: {error}")

    def _add(self, destination: Destination) -> Host:
        directory = Path(self._directory.name, str(len(self._hosts)))
        directory.mkdir()
        self._hosts[destination] = Host(destination, directory, self._say)
        return self._hosts[destination]

    def _say(self, host: Host, text: str) -> None:
        width = max(len(one.name) for one in self._hosts.values())
        with self._printing:
            self._report(host.name.ljust(width), text[:_MAX_LINE])

    def _close(self) -> None:
        for host in self._hosts.values():
            host.close()
