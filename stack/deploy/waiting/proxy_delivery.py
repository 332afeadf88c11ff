"""Waits until every running replica of the reverse proxy has the present routes and passwords.

The leader sends them shortly after a change of a service. A command that has changed a service with
a domain ends only once they have arrived, as a site would otherwise be open without its password.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from stack.deploy.events import WarningEvent
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.extensions import routes_of
from stack.errors import NotFound, TimedOut

LONGEST_WAIT_S: Final = 45.0
"""Files arrive within a second. In this time a node restarts its stackd or counts as down."""


def wait_for_routes(
    client: EngineClient,
    specs: Iterable[Mapping[str, Any]],
    timeout_s: float,
    poller: Poller,
    notify: Callable[[WarningEvent], None] = lambda _: None,
) -> None:
    """Wait for the proxy if one of the services' specs, earlier or present, has a domain.

    Raises:
        TimedOut: a replica still has outdated files.
    """
    routes = [route for spec in specs for route in routes_of(spec.get("Labels") or {})]
    if not routes:
        return
    lost_nodes = wait_for_files(client, timeout_s, poller)
    if lost_nodes and any(route.password for route in routes):
        text = (
            f"{', '.join(lost_nodes)} is down: if the reverse proxy still runs there, it keeps its "
            "earlier domains and passwords until the node is back"
        )
        notify(WarningEvent(message=text))


def specs_of(services: Iterable[Mapping[str, Any]]) -> list[Json]:
    """Return the present and the previous spec of each service."""
    specs = (service.get(key) for service in services for key in ("Spec", "PreviousSpec"))
    return [spec for spec in specs if spec]


def wait_for_files(client: EngineClient, timeout_s: float, poller: Poller) -> list[str]:
    """Wait for the proxy; return the nodes that are down, where a replica may have older files.

    Raises:
        TimedOut: a replica still has outdated files.
    """
    delivery: Json = {}

    def has_arrived() -> bool:
        nonlocal delivery
        try:
            delivery = client.request("GET", "/stackyard/entry", query={"delivery": 1})
        except NotFound:  # Docker Swarm has no proxy
            delivery = {}
        return not delivery.get("Behind")

    def time_out() -> TimedOut:
        replica = delivery["Behind"][0]
        cause = f" ({replica['Error']})" if replica["Error"] else ""
        return TimedOut(
            f"the reverse proxy on {replica['Node']} still serves the earlier domains, passwords "
            f"and certificates{cause}: the cluster keeps trying, and 'stack cluster doctor' tells "
            "an administrator what to do"
        )

    poller.wait_until(has_arrived, time_out, min(timeout_s, LONGEST_WAIT_S))
    return list(delivery.get("LostNodes", ()))
