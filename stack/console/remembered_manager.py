"""Changes the manager to which commands on this machine go; `stack.engine.own_cluster` keeps it."""

import os

from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.endpoint import remembered_host
from stack.engine.own_cluster import cluster_file, remember_cluster
from stack.engine.payloads import Node
from stack.errors import StackError
from stack.hosts.destination import remembered_destination


def use_manager(url: str) -> None:
    """Let later commands go to a manager, and say so."""
    remember_cluster(url, os.environ)
    say(f"Commands of stack go to {url} from now on ({cluster_file(os.environ)}).")


def follow_restore(client: EngineClient, nodes: list[Node]) -> None:
    """Switch to a restored cluster if the remembered manager was one of its `nodes`, and is gone.

    One that still manages stays, as the restore may be a rehearsal.
    """
    former, url = remembered_host(None, os.environ), client.endpoint.url
    if former in ("", url) or client.endpoint.scheme != "ssh":
        return
    known = {one.endpoint.url for one in map(remembered_destination, nodes) if one}
    if former in known and not _manages(former):
        use_manager(url)
    else:
        say(f"Commands of stack still go to {former}: 'stack cluster use {url}' changes that.")


def _manages(url: str) -> bool:
    try:
        with EngineClient.at(url) as client:
            return bool(client.info()["Swarm"].get("ControlAvailable"))
    except StackError:
        return False
