"""Serves the conditions of services, and judges a command's wait for them.

The managers store nothing of such a wait. Each request repeats the times that the last one has
returned. A deployment is different: the leader watches it, and a route only shows its rollout.
"""

from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.conditions import condition_json, verdict_json
from cluster.api.convert.stacks import rollout_json
from cluster.api.error_response import json_response
from cluster.api.query import read_number, strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes, computed
from cluster.commands.deployments.rollouts import judged_services, wait_of
from cluster.commands.stack_revisions import has_services
from cluster.conditions import verdicts
from cluster.conditions.condition import condition_with
from cluster.conditions.progress import Progress, Window, after_history
from cluster.model.ids import ServiceId
from cluster.model.services.service import Service
from cluster.model.units import Timestamp

ROUTES = Routes()

_MAX_NS: Final = 2**63


@ROUTES.add("GET", "/stackyard/wait", tokens="stack")
@computed
def judge_wait(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Judge a wait for the ``services`` with these IDs; with ``mark``, only begin it."""
    state = api.state
    query = request.query
    now = api.clock.now()
    ids = dict.fromkeys(query.get("services", "").split(","))
    services = list(filter(None, (state.service(ServiceId(text)) for text in ids)))
    wait = _requested_wait(query, services, after_history(state, services), now)
    mark = {"Began": wait.began_at, "Since": wait.window.since}
    if strict_flag(query, "mark"):
        return json_response(mark)
    progress = verdicts.progress_in(state, services, wait, now)
    verdict = verdicts.judge(progress, wait, now)
    shown = verdict_json(verdict)
    if isinstance(verdict, verdicts.Succeeded):
        shown["Warnings"] = verdicts.reservations(state, progress, now)
        shown["UnawaitedJobs"] = verdicts.unawaited_jobs(progress, now)
    return json_response({**mark, "Services": _services_json(api, progress, now), "Verdict": shown})


@ROUTES.add("GET", "/stacks/{name}/rollout", tokens="stack")
@computed
def show_rollout(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the last deployment of a stack, if any, with the services that it waits for."""
    state = api.state
    now = api.clock.now()
    name = request.parameter("name")
    stack = state.stack_by_name(name)
    if stack is None or stack.rollout is None:
        return json_response({"Rollout": None, "HasServices": has_services(state, name)})
    services = judged_services(state, name, stack.rollout)
    progress = verdicts.progress_in(state, services, wait_of(state, name, stack.rollout), now)
    shown = _services_json(api, progress, now)
    return json_response({"Services": shown, "Rollout": rollout_json(stack.rollout)})


def _requested_wait(
    query: Mapping[str, str], services: list[Service], since: Timestamp, now: Timestamp
) -> verdicts.Wait:
    def read_ns(name: str) -> Timestamp:
        return Timestamp(read_number(name, query.get(name, "0"), "nanoseconds", high=_MAX_NS))

    names = (service.spec.name for service in services)
    return verdicts.Wait(
        Window(read_ns("since") if "since" in query else since),
        began_at=read_ns("began") or now,
        timeout_ns=read_ns("timeout"),
        stable_ns=read_ns("stable"),
        steady_since=read_ns("steady"),
        with_new_domains=frozenset(names if strict_flag(query, "all-domains") else ()),
        tries_new_domains=True,
    )


def _services_json(
    api: RequestContext, services: list[Progress], now: Timestamp
) -> list[dict[str, Any]]:
    state = api.state
    return [
        {
            "ID": progress.service.id,
            "Spec": {"Name": progress.name},
            **api.node.extensions.members_of(progress.service),
            "Condition": condition_json(state, condition_with(state, progress, now)),
        }
        for progress in services
    ]
