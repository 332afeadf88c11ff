"""Follows the cluster that this machine remembers, or a remote token names, across its managers.

`stack.engine.own_cluster` keeps the managers. A cluster is recognized by their node IDs: its own ID
would not do, as a backup that was restored for a rehearsal has the same.
"""

import os
from contextlib import suppress
from dataclasses import replace
from typing import Any

from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint, find_address, remembered_host
from stack.engine.own_cluster import cluster_file, known_managers, remember_cluster
from stack.engine.payloads import Node
from stack.errors import EngineError, EngineUnreachable, StackError, Unavailable, UsageError
from stack.hosts.destination import SSH_LABEL, address_of, parse_destination

_CONNECT_TIMEOUT_S = 8  # if there are other managers


class FollowingClient(EngineClient):
    """Chooses a manager before its first request, and again after that manager has failed."""

    def __init__(self, endpoint: Endpoint) -> None:
        super().__init__(endpoint)
        self._known = ("", {}) if endpoint.managers else known_managers(os.environ)

    def request(self, method: str, path: str, *arguments: Any, **options: Any) -> Any:
        """Send a request; only a GET is repeated if the connection is lost."""
        self._version()
        try:
            response = super().request(method, path, *arguments, **options)
        except (EngineUnreachable, Unavailable) as error:
            self._prefix = ""
            if method != "GET" or isinstance(error, Unavailable):
                raise
            self._version()
            return super().request(method, path, *arguments, **options)
        if method != "GET" and path.startswith("/nodes/"):  # such as a promotion
            with suppress(StackError):
                self._learn()
        return response

    def _version(self) -> str:
        if not self._prefix and not self.is_pinned:
            self._choose()
        return super()._version()

    def _choose(self) -> None:
        """Take the first manager that has a leader, or else the first host that can say why not."""
        first = self.endpoint
        others = [replace(first, address=host) for host in first.managers]
        others += [find_address(url, os.environ) for url in self._known[1].values() if url]
        timeout_s = _CONNECT_TIMEOUT_S if len(others) > 1 or first.managers else 0
        failures = []
        answering = []
        for url, found in {one.url: one for one in (first, *others)}.items():
            self.endpoint = replace(found, token=first.token, connect_timeout_s=timeout_s)
            try:
                if self._learn():
                    break
                failures.append(f"{url} is not a manager, is locked or has no leader")
                answering.append(self.endpoint)
            except StackError as error:
                if first.managers and isinstance(error, EngineError) and error.status == 401:
                    raise  # all managers would say the same
                failures.append(one_line(str(error)))
            self.close()
            self._prefix = ""
        else:
            self.endpoint = answering[0] if answering else first
            if not answering:
                raise EngineUnreachable("\n".join(failures))
        if self.endpoint.url != first.url:
            say(f"warning: {failures[0]}; going on with {self.endpoint.url}", err=True)

    def _learn(self) -> bool:
        """Remember the managers that the connected one lists; return whether it can list them.

        Raises:
            EngineUnreachable: it does not respond, or manages another cluster.
        """
        super()._version()
        if self.endpoint.managers:
            return True  # its key proves the cluster, and it accepts a token only with a leader
        url = self.endpoint.url
        known = self._known[1]
        try:
            nodes = super().request("GET", "/nodes", {"filters": {"role": ["manager"]}})
            ids = {node["ID"] for node in nodes}
        except Unavailable:
            nodes, swarm = [], super().request("GET", "/info")["Swarm"]
            ids = {swarm["NodeID"]} if swarm.get("ControlAvailable") else set()
        if known and ids and ids.isdisjoint(known):
            raise EngineUnreachable(f"{url} manages another cluster now, or a restored one")
        if nodes:
            before = self._known
            self._known = url, known if self.endpoint.token else _logins(nodes, self.endpoint)
            with suppress(UsageError):  # the file may be read-only, or name another cluster by now
                if self._known != before == known_managers(os.environ):
                    remember_cluster(url, os.environ, self._known[1])
        return bool(nodes)


def use_manager(client: EngineClient) -> None:
    """Let later commands go to the cluster of a client, and say so."""
    url = client.endpoint.url
    remember_cluster(url, os.environ, _logins(client.nodes({"role": "manager"}), client.endpoint))
    say(f"Commands of stack go to {url} from now on ({cluster_file(os.environ)}).")


def follow_restore(client: EngineClient, nodes: list[Node]) -> None:
    """Switch to a restored cluster if a remembered manager is among its `nodes`, and all are gone.

    One that still manages stays, as the restore may be a rehearsal.
    """
    former = remembered_host(None, os.environ)
    url = client.endpoint.url
    if not former or client.endpoint.scheme != "ssh":
        return
    known = known_managers(os.environ)[1]
    restored = _logins(nodes, client.endpoint)
    is_same = {former, *known, *known.values()} - {""} & {url, *restored, *restored.values()}
    if is_same and (former := find_manager()) in ("", url):
        use_manager(client)
    else:
        say(f"Commands of stack still go to {former}: 'stack cluster use {url}' changes that.")


def find_manager() -> str:
    """Return a remembered manager that still is one, and learn the others from it; else ""."""
    if url := remembered_host(None, os.environ):
        with suppress(StackError), FollowingClient.at(url) as client:
            return client.endpoint.url if client.info()["Swarm"].get("ControlAvailable") else ""
    return ""


def _logins(nodes: list[Node], working: Endpoint) -> dict[str, str]:
    """Return how ssh reaches nodes, by ID: as their labels say, else at their addresses.

    If no label has the user of the `working` login, they are a colleague's, and that user is taken.
    """
    found = {node["ID"]: "" for node in nodes}
    labels = [(node["Spec"].get("Labels") or {}).get(SSH_LABEL, "") for node in nodes]
    is_own = working.user in {one.removeprefix("ssh://").rpartition("@")[0] for one in labels}
    for node, label in zip(nodes, labels, strict=True):
        with suppress(UsageError):  # an invalid label must not stop the command that corrects it
            one = parse_destination(label or f"[{address_of(node)}]:{working.port}")
            user = one.user if label and is_own else working.user
            found[node["ID"]] = one._replace(user=user).endpoint.url
    return found
