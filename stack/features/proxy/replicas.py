"""Notices that a cluster has outgrown the single replica of its reverse proxy.

``stack node add`` says so. It does not scale the proxy, as a user may have chosen that number.
"""

from stack.engine.client import EngineClient
from stack.engine_api.proxy import SERVICE
from stack.errors import NotFound


def second_replica_advice(client: EngineClient) -> str:
    """Say how the proxy gets a second replica; "" unless it has one and another node qualifies."""
    try:
        spec = client.service(SERVICE)["Spec"]
        if (spec["Mode"].get("Replicated") or {}).get("Replicas") != 1:
            return ""
        constraints = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()
        possible = client.proxy(constraints).get("PossibleReplicas", 0)
    except NotFound:  # there is no proxy
        return ""
    if possible <= 1:
        return ""
    return (
        "The reverse proxy still has one replica, so all domains depend on one node.\n"
        "To start a second one, with the same options: stack proxy up"
    )
