"""Serves the conditions of services, and judges a command's wait for them.

The managers store nothing of such a wait. Each request repeats the times that the last one has
returned. A deployment is different: the leader watches it, and a route only shows its rollout.
`cluster.api.report_stream` sends the changes of both to a client that follows them.
"""

from functools import partial
from typing import Any, Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.conditions import condition_json, verdict_json
from cluster.api.convert.stacks import rollout_json
from cluster.api.query import read_number, strict_flag
from cluster.api.report_stream import Query, Report, send_reports
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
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
async def judge_wait(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Judge a wait for the ``services`` with these IDs; with ``mark``, only begin it."""
    return await send_reports(api, request, report_wait)


@ROUTES.add("GET", "/stacks/{name}/rollout", tokens="stack")
async def show_rollout(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the last deployment of a stack, if any, with the services that it waits for.

    A client follows it while it has the ``revision`` and the ``state`` that the client knows, and
    one that has succeeded until its old tasks have ended.
    """
    return await send_reports(api, request, partial(_report_rollout, request.parameter("name")))


def report_wait(api: RequestContext, query: Query) -> Report:
    """Return the conditions and the verdict; the wait also ends if a service is gone."""
    state = api.state
    now = api.clock.now()
    ids = dict.fromkeys(filter(None, query.get("services", "").split(",")))
    services = list(filter(None, (state.service(ServiceId(text)) for text in ids)))
    wait = _requested_wait(query, services, after_history(state, services), now)
    mark = {"Began": wait.began_at, "Since": wait.window.since}
    if strict_flag(query, "mark"):
        return Report(mark)
    progress = verdicts.progress_in(state, services, wait, now)
    verdict = verdicts.judge(progress, wait, now)
    shown = verdict_json(verdict)
    if isinstance(verdict, verdicts.Succeeded):
        shown["Warnings"] = verdicts.reservations(state, progress, now)
        shown["UnawaitedJobs"] = verdicts.unawaited_jobs(progress, now)
    content = {**mark, "Services": _services_json(api, progress, now), "Verdict": shown}
    if not isinstance(verdict, verdicts.Undecided) or len(services) < len(ids):
        return Report(content)
    times = {
        "began": str(wait.began_at),
        "since": str(wait.window.since),
        "steady": str(verdict.steady_since),
    }
    return Report(content, {**query, **times}, verdict.wake_at)


def _report_rollout(name: str, api: RequestContext, query: Query) -> Report:
    state = api.state
    now = api.clock.now()
    stack = state.stack_by_name(name)
    if stack is None or stack.rollout is None:
        return Report({"Rollout": None, "HasServices": has_services(state, name)})
    services = judged_services(state, name, stack.rollout)
    progress = verdicts.progress_in(state, services, wait_of(state, name, stack.rollout), now)
    rollout = rollout_json(stack.rollout)
    content = {"Services": _services_json(api, progress, now), "Rollout": rollout}
    revision = str(rollout["Revision"])
    is_known = (
        query.get("state") == rollout["State"] and query.get("revision", revision) == revision
    )
    is_changing = stack.rollout.is_pending or any(service.former for service in progress)
    if is_known and is_changing:
        return Report(content, {**query, "revision": revision})
    return Report(content)


def _requested_wait(
    query: Query, services: list[Service], since: Timestamp, now: Timestamp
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
