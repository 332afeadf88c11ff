"""Notices that a cluster has outgrown the single replica of its reverse proxy.

``stack node add`` says so. A user may have chosen that number, so the command scales the proxy only
when a person has accepted two managers with a proxy on each.
"""

from typing import Final

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine_api.proxy import SERVICE, STACK
from stack.errors import NotFound, StackError
from stack.hosts.nodes import retry_conflicts

_REPLICAS: Final = 2
"""As many as ``stack proxy up`` starts if two nodes qualify."""


def second_replica_advice(client: EngineClient) -> str:
    """Say how the proxy gets a second replica; "" unless it has one and another node qualifies."""
    if not _lacks_replica(client):
        return ""
    return (
        "The reverse proxy still has one replica, so all domains depend on one node.\n"
        "To start a second one, with the same options: stack proxy up"
    )


def start_second_replica(client: EngineClient, timeout_s: float) -> str:
    """Give the proxy a second replica if it lacks one, and say so once that serves; else "".

    Raises:
        StackError: the replica does not serve in time.
    """
    if not _lacks_replica(client):
        return ""

    def scale() -> None:
        service = client.service(SERVICE)
        spec = {**service["Spec"], "Mode": {"Replicated": {"Replicas": _REPLICAS}}}
        client.update_service(service["ID"], service["Version"]["Index"], spec)

    retry_conflicts(scale, f"service {SERVICE}")
    late = StackError(
        "the cluster has two managers, but the second replica of the reverse proxy has not"
        f" started: see 'stack ps {STACK}'"
    )
    Poller().wait_until(lambda: len(client.proxy()["Nodes"]) >= _REPLICAS, lambda: late, timeout_s)
    return "The reverse proxy runs on both nodes."


def _lacks_replica(client: EngineClient) -> bool:
    try:
        spec = client.service(SERVICE)["Spec"]
        if (spec["Mode"].get("Replicated") or {}).get("Replicas") != 1:
            return False
        constraints = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()
        possible: int = client.proxy(constraints)["PossibleReplicas"]
    except NotFound:  # there is no proxy
        return False
    return possible >= _REPLICAS
