"""Serves the API route that shows the reverse proxy's status, domains and certificates."""

from typing import Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.features.proxy.certificates import DomainStatus, statuses
from cluster.features.proxy.rules import possible_replicas
from cluster.model.spec_struct import Json
from cluster.store.proxy import claimed_routes, is_older, lacking_ports, proxy_service, proxy_tasks

ROUTES = Routes()
_MAX_CONSTRAINTS: Final = 20  # bounds the work of a request, as each is tried on every node


@ROUTES.add("GET", "/stackyard/entry", tokens="stack", dashboard="look", is_plain=True)
async def show_proxy(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show whether the proxy runs, and the routes of the services that the caller may see.

    The parameter `on` has placement constraints, one on each line, for `PossibleReplicas`.
    """
    state = api.node.replica().view()
    visible = api.state.services
    domains = statuses(state)
    constraints = request.query.get("on", "").splitlines()[:_MAX_CONSTRAINTS]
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
            "Certificate": _certificate_json(domains[route.name]),
            "CertificateError": domains[route.name].error,
            "Protocol": route.protocol or "http",
            "HasPassword": bool(route.password),
            "IsStopped": service.spec.is_stopped,
        }
        for service, route, holder in claimed_routes(state)
        if service.id in visible
    ]
    found = {
        "IsDeployed": proxy_service(state) is not None,
        "IsOlder": any(is_older(task.spec) for task in proxy_tasks(state) if task.is_serving),
        "AwaitedPorts": lacking_ports(state),
        "PossibleReplicas": possible_replicas(state, constraints),
        "Nodes": [node.shown_name for node in nodes if node is not None],
        "ClusterID": state.cluster.id if state.cluster is not None else "",
        "Routes": sorted(routes, key=lambda row: (row["Name"], row["Path"])),
    }
    return json_response(found)


def _certificate_json(status: DomainStatus) -> Json | None:
    if status.certificate is None:
        return None
    return {
        "Issuer": status.certificate.issuer,
        "Expires": status.certificate.expires_s,
        "IsOwn": status.is_own,
        "RenewBy": status.renew_by_s,
    }
