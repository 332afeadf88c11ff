"""Makes the server a manager for as long as a process there deploys or removes the stack.

Only a manager serves the API, and only a process on the server can take its directories over.
"""

import contextlib
from collections.abc import Iterator
from typing import Final

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import node_name
from stack.errors import StackError
from stack.features.migrate.record import RUNS
from stack.features.migrate.server_process import ConnectionLost
from stack.hosts.host import Host, HostError
from stack.hosts.nodes import change_spec

WORKER_LABEL: Final = "com.stackyard.worker-after-migration"
"""On a node: it is a manager only for a migration. A later run demotes it if this one is killed."""

_IS_BUSY: Final = """
for lock in "$1"/*.lock; do [ ! -e "$lock" ] || flock -n "$lock" true || echo busy; done
"""


@contextlib.contextmanager
def as_manager(client: EngineClient, host: Host, node_id: str, timeout_s: float) -> Iterator[None]:
    """Promote a worker, and demote it again unless its process may still be running."""
    node = client.node(node_id)
    if node["Spec"]["Role"] != "manager":
        change_spec(client, node_id, {WORKER_LABEL: "true"}, Role="manager")

    def is_ready() -> bool:
        status = client.node(node_id).get("ManagerStatus") or {}
        with contextlib.suppress(HostError):
            return status.get("Reachability") == "reachable" and bool(host.run("stack node ls -q"))
        return False

    late = StackError(f"{node_name(node)} does not work as a manager: see 'stack cluster doctor'")
    try:
        Poller().wait_until(is_ready, lambda: late, timeout_s)
        yield
    except ConnectionLost:
        raise
    except StackError:
        with contextlib.suppress(StackError):  # the first error matters, and the next run demotes
            demote_again(client, host, node_id, timeout_s)
        raise
    demote_again(client, host, node_id, timeout_s)


def demote_again(client: EngineClient, host: Host, node_id: str, timeout_s: float) -> None:
    """Demote a node that `as_manager` has promoted, unless another migration runs there."""
    node = client.node(node_id)
    if WORKER_LABEL not in (node["Spec"].get("Labels") or {}) or host.run(_IS_BUSY, str(RUNS)):
        return

    def is_worker() -> bool:
        change_spec(client, node_id, {WORKER_LABEL: ""}, Role="worker")
        return not client.node(node_id).get("ManagerStatus")

    late = StackError(f"{node_name(node)} is still a manager: see 'stack cluster doctor'")
    Poller().wait_until(is_worker, lambda: late, timeout_s)
