"""Serves the API routes that show the reverse proxy and its domains, and renew a certificate."""

from typing import Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.conditions.condition import is_starting
from cluster.features.proxy import attempts
from cluster.features.proxy.certificates import DomainStatus, statuses
from cluster.features.proxy.deliveries import lost_nodes, running_replicas
from cluster.features.proxy.dns_zones import certificate_name
from cluster.features.proxy.leader import ProxyKeeper
from cluster.features.proxy.outages import DomainProblem, domain_problems
from cluster.features.proxy.renewal import request_renewal
from cluster.features.proxy.rules import possible_replicas
from cluster.features.proxy.storage import local_root
from cluster.model.spec_struct import Json
from cluster.model.units import SECOND_NS
from cluster.store.outages import working_tasks
from cluster.store.proxy import (
    claimed_routes,
    has_incompatible_proxy,
    has_outdated_proxy,
    lacking_ports,
    proxy_service,
    proxy_tasks,
)

ROUTES = Routes()
_MAX_CONSTRAINTS: Final = 20  # bounds the work of a request, as each is tried on every node
_DELIVERY_WAIT_S: Final = 2.0  # a client that wants to wait longer asks again


@ROUTES.add("GET", "/stackyard/entry", tokens="stack", dashboard="look", is_plain=True)
async def show_proxy(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show whether the proxy runs, and the routes of the services that the caller may see.

    The parameter `on` has placement constraints, one on each line, for `PossibleReplicas`. With
    the parameter `delivery`, the response only says whether the replicas have their files.
    """
    if "delivery" in request.query:
        return json_response(await _delivery_json(api))
    state = api.node.replica().view()
    own = api.state  # a problem must name no service that the caller cannot see
    visible = own.services
    problems = {one.id: domain_problems(own, one, api.clock.now()) for one in visible}
    domains = statuses(state)
    now_s = api.clock.now() // SECOND_NS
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
            "Tasks": len(working_tasks(state, service)),
            "Certificate": _certificate_json(domains[route.name]),
            "CertificateError": domains[route.name].error,
            "Protocol": route.protocol or "http",
            "HasPassword": bool(route.password),
            "IsStopped": service.spec.is_stopped,
            "IsStarting": is_starting(own, service, api.clock.now()),
            "IsPublic": route.public,
            "StripsPrefix": route.strip_prefix,
            **_attempt_json(domains[route.name], now_s),
            **_outage_json(problems[service.id].get(route.address)),
        }
        for service, route, holder in claimed_routes(state)
        if service.id in visible
    ]
    found = {
        "IsDeployed": proxy_service(state) is not None,
        "IsIncompatible": has_incompatible_proxy(state),
        "IsOutdated": has_outdated_proxy(state),
        "AwaitedPorts": lacking_ports(state),
        "PossibleReplicas": possible_replicas(state, constraints),
        "Nodes": [node.shown_name for node in nodes if node is not None],
        "ClusterID": state.cluster.id if state.cluster is not None else "",
        "CanUseDns": True,  # The client of 0.7.0 reads this.
        "LocalRoot": local_root(state),
        "Routes": sorted(routes, key=lambda row: (row["Name"], row["Path"])),
    }
    return json_response(found)


@ROUTES.add("POST", "/stackyard/entry/renew", audit="proxy renew")
async def renew_certificate(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Have the leader order a certificate with a new key for the parameter `domain`, at once.

    The domain's routes have `IsRenewing` until the order has ended.
    """
    name = request.query.get("domain", "")
    await api.store.update(lambda tx: request_renewal(tx, name, api.clock.now(), api.new_id))
    api.node.leading_part(ProxyKeeper).wake_up(certificate_name(api.store.view(), name))
    return json_response({})


async def _delivery_json(api: RequestContext) -> Json:
    """Wait briefly for the present files to arrive, and describe the replicas that lack them."""
    state = api.node.replica().view()
    behind = []
    if running_replicas(state):
        keeper = api.node.leading_part(ProxyKeeper)
        for task in await keeper.replicas_behind(_DELIVERY_WAIT_S):
            node = state.node(task.node_id)
            # An error may name the files of other stacks.
            error = "" if api.caller.token else keeper.deliveries.error_of(task.id)
            behind.append({"Node": node.shown_name if node else task.node_id, "Error": error})
    return {"Behind": behind, "LostNodes": lost_nodes(api.node.replica().view())}


def _outage_json(problem: DomainProblem | None) -> Json:
    if problem is None:
        return {}
    outage = {
        "Severity": problem.severity,
        "Effect": "does not answer" if problem.is_silent else "may fail",
        "Reason": problem.reason,
        "Remedy": problem.remedy,
    }
    return {"Outage": outage}


def _attempt_json(status: DomainStatus, now_s: int) -> Json:
    """Return whether a requested order is open, and when a failed one is repeated (or else 0)."""
    last = status.attempt or attempts.Attempt()
    next_s = attempts.next_attempt_s(last, now_s, is_urgent=last.is_requested)
    return {"IsRenewing": last.is_requested, "NextAttempt": next_s if last.error else 0}


def _certificate_json(status: DomainStatus) -> Json | None:
    if status.certificate is None:
        return None
    return {
        "Issuer": status.certificate.issuer,
        "Expires": status.certificate.expires_s,
        "IsOwn": status.is_own,
        "RenewBy": status.renew_by_s,
    }
