"""The API route that shows the reverse proxy's status, domains and certificates."""

from typing import Any

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.ca.identity import read_site_certificate
from cluster.store.proxy import (
    claimed_routes,
    files_in,
    proxy_service,
    proxy_tasks,
    stored_directories,
)
from cluster.store.state import ClusterState

ROUTES = Routes()


@ROUTES.add("GET", "/stackyard/entry", tokens="stack", dashboard="look", is_plain=True)
async def show_proxy(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show whether the proxy runs, and the routes of the services that the caller may see."""
    state, own = api.node.replica().view(), api.state.services
    certificates = _certificates(state)
    nodes = (state.node(task.node_id) for task in proxy_tasks(state) if task.is_serving)
    routes = [
        {
            "Name": route.name,
            "Path": route.path,
            "Service": service.spec.name,
            "Port": route.port,
            "Redirect": route.redirect,
            "IsShadowed": holder is not service,
            "Tasks": sum(task.is_serving for task in state.tasks_of_service(service.id)),
            "Certificate": _served(route.name, certificates),
        }
        for service, route, holder in claimed_routes(state)
        if service.id in own
    ]
    return json_response(
        {
            "IsDeployed": proxy_service(state) is not None,
            "Nodes": [node.shown_name for node in nodes if node is not None],
            "ClusterID": state.cluster.id if state.cluster is not None else "",
            "Routes": sorted(routes, key=lambda one: (one["Name"], one["Path"])),
        }
    )


def _served(name: str, certificates: dict[str, dict[str, Any]]) -> dict[str, Any] | None:
    """Return the certificate that Caddy takes: a user's own comes first, also a wildcard."""
    found = filter(None, map(certificates.get, (name, f"*.{name.partition('.')[2]}")))
    return max(found, key=lambda one: one["IsOwn"], default=None)


def _certificates(state: ClusterState) -> dict[str, dict[str, Any]]:
    """Return the certificate of each domain: one of the user's, else the one obtained last."""
    stored = sorted(stored_directories(state).values(), key=lambda one: one.meta.created_at)
    files = (item for secret in stored for item in files_in(secret.spec.data).items())
    pems = [(pem, False) for path, pem in files if path.endswith(".crt")]
    proxy = proxy_service(state)
    container = proxy.spec.task_template.container_spec if proxy is not None else None
    mounted = container.secrets if container is not None else ()
    own = (state.secrets.get(one.secret_id) for one in mounted if "_own-" in one.secret_name)
    pems += [(secret.spec.data, True) for secret in own if secret is not None]
    return {
        name: {"Issuer": found.issuer, "Expires": found.expires_s, "IsOwn": is_own}
        for pem, is_own in pems
        if (found := read_site_certificate(pem))
        for name in found.names
    }
