"""Handles requests for one-off tasks, an extension of the API.

A task's *lease* is the time for which it lives without a further request of its client.
"""

from http import HTTPStatus
from typing import Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.tasks import task_json
from cluster.api.error_response import empty_response, json_response
from cluster.api.payloads.stacks import decode_deployment
from cluster.api.query import strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routes.stacks import check_network
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.access.token_scope import check_container_name, denied
from cluster.errors import InvalidArgument, NotFound
from cluster.features.run.leader import RunLeases
from cluster.features.run.rules import RunOptions, create_run, end_runs, start_run
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.runtime.state_waits import wait_for_state
from cluster.store.state import ClusterState

ROUTES = Routes()

_WAIT_S: Final = 3.0  # far shorter than a lease, which the client's next request renews


@ROUTES.add("POST", "/stackyard/runs", audit="run", tokens="stack")
async def make_run(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Create a one-off task from a deployment with one service; it needs no lock of the stack.

    With ``own-command`` it has the service's command. With ``ports`` it publishes the ports in the
    spec, and ``name`` names it.
    """
    store = api.store
    options = RunOptions(
        is_detached=strict_flag(request.query, "detach"),
        has_own_command=strict_flag(request.query, "own-command"),
        has_ports=strict_flag(request.query, "ports"),
        name=request.query.get("name", ""),
    )
    _check_token(api)
    wanted = await request.decoded(decode_deployment, request.version)
    if len(wanted.services) != 1:
        raise InvalidArgument(f"Services: there are {len(wanted.services)}, and a run takes one")
    spec = wanted.services[0].spec
    api.check_own("service", spec.name, spec.labels)
    if api.caller.token is not None:  # before an error says that another stack has the name
        check_container_name(api.caller.token, options.name, spec.labels)
    for network in wanted.networks:
        await check_network(api, network)
    task = await store.update(lambda tx: create_run(tx, wanted, api.new_id, options))
    created = {
        "ID": task.id,
        "IsGuarded": True,  # The client of 0.7.0 reads this.
        "HasOptions": True,  # The client of 0.7.0 reads this.
    }
    return json_response(created, status=HTTPStatus.CREATED)


@ROUTES.add("POST", "/stackyard/runs/{id}", audit=NOT_AUDITED, tokens="stack")
async def renew_run(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Renew the lease of a one-off task, and show it once it is in the state ``until``, or in 3 s.

    Waiting for ``running`` starts it.
    """
    store = api.node.store()
    task_id = _find(api, request).id
    until = TaskState.__members__.get(request.query.get("until", "new").upper())
    if until is None:
        raise InvalidArgument("until: expected the state of a task, such as ready or running")
    api.node.part(RunLeases).renew(task_id)
    if until is TaskState.RUNNING:
        await store.update(lambda tx: start_run(tx, task_id))

    def has_arrived(state: ClusterState) -> bool:
        task = state.task(task_id)
        return task is None or task.status.state >= until

    # The condition is cheap, and each pause would delay `stack run`.
    await wait_for_state(store, has_arrived, limit_s=_WAIT_S, pause_s=0)
    return json_response(task_json(_find(api, request), api.state))


@ROUTES.add("DELETE", "/stackyard/runs/{id}", audit=NOT_AUDITED, tokens="stack")
async def delete_run(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Stop and remove a one-off task."""
    store = api.node.store()
    task = _find(api, request)
    await store.update(lambda tx: end_runs(tx, [task.id]))
    return empty_response(HTTPStatus.NO_CONTENT)


def _find(api: RequestContext, request: ApiRequest) -> Task:
    _check_token(api)
    task = api.state.tasks.get(request.parameter("id"))
    if task is None or task.one_off is None:
        raise NotFound(f"one-off task {request.parameter('id')} not found: it has been removed")
    return task


def _check_token(api: RequestContext) -> None:
    token = api.caller.token
    if token is not None and "exec" not in token.allowed:
        raise denied(token, "run a command", "ask an administrator for a token with --allow exec")
