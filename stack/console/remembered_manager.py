"""Connects to any working manager of the remembered cluster, or of the one in a remote token.

The remembered cluster is this machine's default, whose managers `stack.engine.own_cluster` stores.
A remote token is a deploy token that includes the managers' addresses. A personal token is a
remote token that is remembered, and the managers that come later are remembered with it.

A cluster is recognized by the node IDs of its managers. The cluster's ID would not do, because a
backup that was restored for a rehearsal has the same ID.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from stack.console.manager_hosts import recorded_hosts
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.early_responses import Request
from stack.engine.endpoint import Endpoint, find_address, remembered_host
from stack.engine.own_cluster import (
    NO_MANAGERS,
    KnownManagers,
    cluster_file,
    known_managers,
    remember_cluster,
    saved_context,
)
from stack.engine.payloads import Node
from stack.errors import EngineError, EngineUnreachable, StackError, Unavailable, UsageError
from stack.hosts.destination import SSH_LABEL, address_of, parse_destination
lazy from stack.engine.ssh import accept_new_host_key  # slow to import
lazy from stack.engine_api.error_codes import ErrorCode

_CONNECT_TIMEOUT_S = 8
"""How long a manager gets to accept the connection if there are others to try."""

_MANAGERS = Request("GET", "/nodes?filters=" + quote('{"role": ["manager"]}', safe=""))


class FollowingClient(EngineClient):
    """Chooses a manager before its first request, and again after that manager has failed."""

    def __init__(self, endpoint: Endpoint) -> None:
        super().__init__(endpoint)
        is_remembered = endpoint.is_personal or not endpoint.managers
        self._known = known_managers(os.environ) if is_remembered else NO_MANAGERS

    def _attempt(self, request: Request) -> Any:
        """Send a request; only a read is repeated if the connection is lost."""
        self._version()
        try:
            response = super()._attempt(request)
        except (EngineUnreachable, Unavailable) as error:
            self._prefix = ""  # so that `_version` chooses a manager again
            if not request.changes_nothing or isinstance(error, Unavailable):
                raise
            self._version()
            return super()._attempt(request)
        if request.method != "GET" and request.target.startswith("/nodes/"):  # such as a promotion
            with suppress(StackError):
                self._learn_managers()
        return response

    def _version(self) -> str:
        """Return the prefix of the API's paths; it is empty until a manager has been chosen."""
        if not self._prefix and not self.is_pinned:
            asks_for_managers = self.endpoint.is_personal or not self.endpoint.managers
            with self._lock, self._early.announcing([_MANAGERS] if asks_for_managers else ()):
                self._choose_manager()
        return super()._version()

    def _choose_manager(self) -> None:
        """Connect to the first manager that has a leader, else to the first host that responds.

        That host's error then tells the user what is wrong.
        """
        first = self.endpoint
        others = [first._replace(address=host) for host in first.managers]
        if not first.managers:
            others = [find_address(url, os.environ) for url in self._known.by_id.values() if url]
        timeout_s = _CONNECT_TIMEOUT_S if len(others) > 1 or first.managers else 0
        failures = []
        answering = []
        code: ErrorCode = ""
        for url, found in {one.url: one for one in (first, *others)}.items():
            self.endpoint = found._replace(token=first.token, connect_timeout_s=timeout_s)
            try:
                if self._learn_managers():
                    break
                failures.append(f"{url} is not a manager, is locked or has no leader")
                answering.append(self.endpoint)
            except StackError as error:
                is_refused = (
                    isinstance(error, EngineError) and error.status == HTTPStatus.UNAUTHORIZED
                )
                if first.managers and is_refused:  # a remote token
                    raise  # all managers would say the same
                failures.append(one_line(str(error)))
                code = code or error.code
            self.close()
            self._prefix = ""
        else:
            self.endpoint = answering[0] if answering else first
            if not answering:
                unreachable = EngineUnreachable("\n".join(dict.fromkeys(failures)))
                unreachable.code = code
                raise unreachable
        if self.endpoint.url != first.url:
            say(f"warning: {failures[0]}; going on with {self.endpoint.url}", err=True)

    def _learn_managers(self) -> bool:
        """Remember the managers that the connected one lists; return whether it can list them.

        Raises:
            EngineUnreachable: it does not respond, or manages another cluster.
        """
        super()._version()
        if self.endpoint.is_personal:
            self._learn_token_hosts()
        if self.endpoint.managers:
            return True  # its key proves the cluster, and it accepts a token only with a leader
        url = self.endpoint.url
        known = self._known.by_id
        try:
            nodes = self._result(_MANAGERS)
            ids = {node["ID"] for node in nodes}
        except Unavailable:
            nodes = []
            swarm = self._result(Request("GET", "/info"))["Swarm"]
            ids = {swarm["NodeID"]} if swarm.get("ControlAvailable") else set()
        if known and ids and ids.isdisjoint(known):
            raise EngineUnreachable(f"{url} manages another cluster now, or a restored one")
        if nodes:
            logins = known if self.endpoint.token else _logins(nodes, self.endpoint)
            self._remember(KnownManagers(last_used=url, by_id=logins))
        return bool(nodes)

    def _learn_token_hosts(self) -> None:
        """Remember where the managers accept the personal token."""
        urls = {}
        for node in self._result(_MANAGERS):
            with suppress(
                UsageError
            ):  # an invalid label must not stop the command that corrects it
                # The address is kept too, as the first host may be an alias that looks public.
                keys = (node["ID"], f"{node['ID']} address")
                for key, host in zip(keys, recorded_hosts(node), strict=False):
                    urls[key] = self.endpoint._replace(address=host).url
        self._remember(self._known._replace(last_used=self.endpoint.url, by_id=urls))

    def _remember(self, managers: KnownManagers) -> None:
        """Store changed managers, unless another command has rewritten the file meanwhile."""
        before = self._known
        self._known = managers
        with suppress(UsageError):  # the file may be read-only
            if managers != before and known_managers(os.environ) == before:
                remember_cluster(
                    managers.last_used,
                    os.environ,
                    managers.by_id,
                    token=managers.token,
                    context=saved_context(os.environ),
                )


def use_manager(client: EngineClient) -> None:
    """Let later commands go to the cluster of a client, and say so."""
    url = client.endpoint.url
    remember_cluster(url, os.environ, _logins(client.nodes({"role": "manager"}), client.endpoint))
    say(f"Commands of stack go to {url} from now on ({cluster_file(os.environ)}).")


def trust_new_hosts(urls: Iterable[str]) -> None:
    """Accept the unknown host keys of SSH logins, and say so.

    A command could not ask about a key later, when it moves to another manager in a script.
    """
    for url in urls:
        endpoint = find_address(url, os.environ)._replace(connect_timeout_s=_CONNECT_TIMEOUT_S)
        if added := accept_new_host_key(endpoint):
            say(one_line(added), err=True)


def follow_restore(client: EngineClient, nodes: list[Node]) -> None:
    """Make later commands go to a restored cluster, if it replaces the remembered one.

    The restored cluster is a replacement if a remembered manager is among its `nodes`, and no other
    remembered manager still works. If another manager works, the restore may be a rehearsal, and
    nothing is changed.
    """
    former = remembered_host(None, os.environ)
    url = client.endpoint.url
    if not former or client.endpoint.scheme != "ssh":
        return
    known = known_managers(os.environ).by_id
    restored = _logins(nodes, client.endpoint)
    remembered_names = {former, *known, *known.values()} - {""}  # node IDs and logins
    is_same_cluster = not remembered_names.isdisjoint({url, *restored, *restored.values()})
    if is_same_cluster:
        former = find_manager()
    if is_same_cluster and former in ("", url):
        use_manager(client)
    else:
        say(f"Commands of stack still go to {former}: 'stack cluster use {url}' changes that.")


def find_manager() -> str:
    """Return the URL of a remembered host that is still a manager, or "".

    Connecting to it also updates the stored list of managers.
    """
    if url := remembered_host(None, os.environ):
        host = None if known_managers(os.environ).token else url  # a named host gets no login
        with suppress(StackError), FollowingClient.at(host) as client:
            return client.endpoint.url if client.info()["Swarm"].get("ControlAvailable") else ""
    return ""


def _logins(nodes: list[Node], working: Endpoint) -> dict[str, str]:
    """Return how ssh reaches nodes, by ID: as their labels say, else at their addresses.

    If no label names the user of the `working` login, a colleague has added the nodes. The user of
    the working login then replaces those of the labels.
    """
    found = {node["ID"]: "" for node in nodes}
    labels = [(node["Spec"].get("Labels") or {}).get(SSH_LABEL, "") for node in nodes]
    is_added_by_user = working.user in {
        destination.removeprefix("ssh://").rpartition("@")[0] for destination in labels
    }
    for node, label in zip(nodes, labels, strict=True):
        with suppress(UsageError):  # an invalid label must not stop the command that corrects it
            destination = parse_destination(label or f"[{address_of(node)}]:{working.port}")
            user = destination.user if label and is_added_by_user else working.user
            found[node["ID"]] = destination._replace(user=user).endpoint.url
    return found
