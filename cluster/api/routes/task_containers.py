"""Handles requests for one container: the engine's own, or that of a task on any node.

A name is first looked up among the containers of this node's engine. Otherwise it may name a task
(`commands.task_containers`), and then that task's node carries out the request. On a worker, and on
a node that is in no cluster, all requests go to the engine.

The ID of a command that was begun with ``exec`` ends with the ID of its node, so that any manager
can find it.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import nullcontext, suppress
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.client_connection import engine_error, upgrade_of
from cluster.api.context import RequestContext
from cluster.api.error_response import JSON, raw_json_response
from cluster.api.passthrough import pass_through
from cluster.api.payloads.decoding import members_in
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Handler, Routes
from cluster.api.transport.engine_relay import EngineRelay
from cluster.api.transport.remote_relay import RemoteRelay, StreamNotices
from cluster.commands.access.token_scope import check_service, denied
from cluster.commands.task_containers import FoundContainer, find_by_id, find_container
from cluster.engine.freezes import freezes
from cluster.errors import ClusterError, InvalidArgument, NotFound, PermissionDenied, Unavailable
from cluster.model.audit import AuditedChange
from cluster.model.ids import NodeId
from cluster.model.messages import container_request
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import Json
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.units import QUOTED_CHARACTERS
from cluster.rpc.running_request import RunningRequest
from cluster.runtime.log import log
from cluster.store.audit_log import may_record_container
from cluster.store.state import ClusterState
from stack.engine_api.docker_phrases import NO_SUCH_CONTAINER

ROUTES = Routes()

_CURRENT_TIMEOUT_S: Final = 1.0
"""How long to wait for news of a task that is not known yet."""

_MAX_REMEMBERED: Final = 4096
_PORT_DIGITS: Final = 5  # the audit log gets no more of what a client sends as a port
_CHUNK_BYTES: Final = 256 * 1024
_AUDITED: Final = {
    **{one: f"container {one}" for one in ("exec", "attach", "export", "port-forward")},
    **{one: f"container {one}" for one in ("start", "stop", "restart", "kill", "pause", "unpause")},
    "attach/ws": "container attach",
    "archive": "container cp",
}


class _Target(NamedTuple):
    """A container of a task."""

    task: Task
    node: Node
    container_id: str
    is_here: bool  # on this node's engine


def _checking_token(handler: Handler) -> Handler:
    """Return a handler that refuses deploy tokens without the permission, and records refusals."""

    async def handle(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
        token = api.caller.token
        try:
            if token is not None and (token.is_read_only or "exec" not in token.allowed):
                way_out = "ask an administrator for a token with --allow exec"
                raise denied(
                    token, f"send {request.method} {request.path[:QUOTED_CHARACTERS]}", way_out
                )
            return await handler(api, request)
        except PermissionDenied as error:
            if api.is_limited:
                log.info("deploy token refused", token=api.author.name, why=str(error))
                with suppress(ClusterError):
                    containers = api.node.containers()
                    await containers.record_refusal(api.author, api.action, str(error))
            raise

    return handle


@_checking_token
async def handle_container(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Carry out a request for a container, wherever it runs."""
    action = _action_of(request)
    target = await _target(api, request)
    if target is None:
        return await _on_engine(api, request)
    body = await request.body() if action == "exec" else b""
    if action == "exec":
        _check_command(api, body)
        detail = _command_name(body)
    elif action == "port-forward":
        detail = f"port {request.http.query.get('port', '')[:_PORT_DIGITS]}"
    else:
        detail = ""
    await _record(api, action, target, detail)
    if action == "exec":
        return await _create_exec(api, request, target, body)
    if target.is_here and action != "port-forward":
        return await _on_engine(api, request, f"/containers/{target.container_id}/{action}")
    sent = _request(request, action, container_id=target.container_id)
    if (request.method, action) == ("PUT", "archive"):
        sent = replace(sent, has_stream=True)
    return await _on_node(
        api, request, target.node, sent, has_terminal=target.task.spec.container.tty
    )


@_checking_token
async def handle_exec(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Carry out a request for a command that was begun with ``exec``."""
    action = _action_of(request)
    exec_id, node_id = container_request.split_exec_id(request.parameter("id"))
    state = None if node_id is None else _state(api)
    if api.is_limited and state is None:
        raise NotFound(f"No such exec instance: {exec_id}")
    is_here = node_id is not None and node_id == api.node.info().node_id and not api.is_limited
    if is_here or node_id is None or state is None:
        if action == "start":
            await freezes.admit_command(api.engine, exec_id)
        return await _on_engine(api, request, f"/exec/{exec_id}/{action}" if is_here else "")
    node = api.node.replica().view().node(node_id)
    if node is None:
        raise NotFound(f"No such exec instance: {exec_id}: its node was removed")
    if api.is_limited:
        await _check_exec(api, request, node, exec_id)
    body = await request.body()
    sent = replace(_request(request, action, exec_id=exec_id), body=body)
    return await _on_node(api, request, node, sent, has_terminal=bool(members_in(body).get("Tty")))


UPGRADING: Final = (handle_container, handle_exec)
"""The handlers that take connections over after an upgrade."""


def _add_routes(
    kind: str, actions: Iterable[tuple[str, str]], handler: Handler, audited: Mapping[str, str]
) -> None:
    """Add a route for each method and action; `audited` has their names in the audit log."""
    for method, action in actions:
        without_name = None if method == "GET" else NOT_AUDITED
        audit = audited.get(action, without_name)
        pattern = f"/{kind}/{{id}}/{action}"
        ROUTES.add(method, pattern, owner="node", audit=audit, tokens="here")(handler)


_add_routes("containers", container_request.ACTIONS, handle_container, _AUDITED)
_add_routes("exec", container_request.EXEC_ACTIONS, handle_exec, {})


def _action_of(request: ApiRequest) -> str:
    """Return what follows the ID in a path, such as "attach/ws" in /containers/ID/attach/ws."""
    _root, _kind, _id, action = request.path.split("/", 3)
    return action


# -- which container -------------------------------------------------------------------------


async def _target(api: RequestContext, request: ApiRequest) -> _Target | None:
    """Return the task's container that a request names, None if it is for the engine.

    Raises:
        NotFound: the task has no container.
        PermissionDenied: the caller's deploy token does not cover it.
    """
    state = _state(api)
    text = request.parameter("id")
    found = None
    if state is not None and api.is_limited:  # a deploy token gets nothing of the engine
        found = find_container(state, text)
    elif state is not None:
        found = await _find(api, state, text)
    if found is None:
        if api.is_limited or request.path.endswith("/port-forward"):
            raise NotFound(f"{NO_SUCH_CONTAINER}: {text}")
        return None
    if found.is_by_task_id and request.path.endswith("/json"):
        # ``docker inspect`` looks for a container first, and scripts want the task.
        raise NotFound(
            f"{NO_SUCH_CONTAINER}: {text} is a task; its container is {found.task.container_name}"
        )
    task = found.task
    node = api.node.replica().view().node(task.node_id)
    if node is None:
        raise NotFound(f"{NO_SUCH_CONTAINER}: the node of task {task.name} was removed")
    _check_token(api, task)
    is_here = node.id == api.node.info().node_id and not api.is_limited
    return _Target(task, node, found.container_id, is_here)


async def _find(api: RequestContext, state: ClusterState, text: str) -> FoundContainer | None:
    """Return a task's container, None for a container that only the engine knows.

    A name that the local engine knows takes precedence over a task's name. Full IDs of containers
    without a task are cached in `api.own_containers`. If nothing matches, the search is repeated
    once this manager has caught up with the leader, as the task may be new.
    """
    if text in api.own_containers:
        return None
    try:
        found = find_container(state, text)
    except NotFound, InvalidArgument:
        if await _id_on_local_engine(api, text):
            return None
        raise
    if found is not None and found.is_by_id:
        return found
    if own_id := await _id_on_local_engine(api, text):
        found = find_by_id(state, own_id)
        if found is None and own_id == text:  # no other container ever gets this ID
            api.own_containers[text] = None
            if len(api.own_containers) > _MAX_REMEMBERED:
                del api.own_containers[next(iter(api.own_containers))]
        return found
    if found is None:
        with suppress(ClusterError, TimeoutError):
            async with asyncio.timeout(_CURRENT_TIMEOUT_S):
                await api.node.ensure_current()
        found = find_container(api.state, text)
    return found


async def _id_on_local_engine(api: RequestContext, text: str) -> str:
    """Return the ID of the engine's own container, "" if it has none of that name."""
    path = await api.engine.path_for(f"/containers/{quote(text, safe='')}/json")
    try:
        answer = await api.engine.request("GET", path)
    except Unavailable:
        return ""
    return str(answer.json().get("Id") or "") if answer.status == HTTPStatus.OK else ""


def _state(api: RequestContext) -> ClusterState | None:
    """Return the state as the caller may see it, None on a node that has none."""
    if not api.node.info().control_available:
        return None
    try:
        return api.state
    except ClusterError:
        return None


# -- who may ---------------------------------------------------------------------------------


def _check_token(api: RequestContext, task: Task) -> None:
    """Check that the caller's deploy token could have deployed a task, or raise PermissionDenied.

    Otherwise the token's holder could enter a service of its stack to which an administrator has
    given more privileges than the token has.
    """
    token = api.caller.token
    if token is None:
        return
    service = api.state.service_of(task)
    if service is None:
        raise NotFound(f"{NO_SUCH_CONTAINER}: the service of task {task.name} was removed")
    spec = replace(service.spec, task_template=task.spec)
    check_service(token, api.node.replica().view(), spec)


def _check_command(api: RequestContext, body: bytes) -> None:
    """Check that the caller's deploy token permits a command in a container.

    Raises:
        PermissionDenied: it is privileged, which amounts to root on the node.
    """
    token = api.caller.token
    if token is None or "privileged" in token.allowed:
        return
    with InvalidArgument.wraps("invalid JSON", msgspec.DecodeError, RecursionError):
        command = msgspec.json.decode(body, type=Json)
    if container_request.is_privileged(command):
        way_out = "leave out --privileged, or use a token with --allow privileged"
        raise denied(token, "run a privileged command", way_out)


async def _check_exec(api: RequestContext, request: ApiRequest, node: Node, exec_id: str) -> None:
    """Check that a command runs in a container that the caller's deploy token covers."""
    asked = container_request.ContainerRequest(
        method="GET", action="json", exec_id=exec_id, version=str(request.named_version or "")
    )
    async with api.node.containers().open(node, asked) as remote:
        head = await remote.head()
        content = await remote.result()
    found: Json = msgspec.json.decode(content) if head.status == HTTPStatus.OK else {}
    container = find_by_id(api.state, found.get("ContainerID", "-"))
    if container is None:
        raise NotFound(f"No such exec instance: {exec_id}")
    _check_token(api, container.task)


async def _record(api: RequestContext, action: str, target: _Target, detail: str) -> None:
    """Record who enters or changes a container, with the command's name or the port.

    The request is carried out even if there is no leader: it may be needed to repair the cluster.
    """
    word = _AUDITED.get(action)
    if word is None:
        return
    note = f"{detail} on {target.node.shown_name}".lstrip()
    change = AuditedChange(deed="updated", kind="container", name=target.task.name, note=note)
    log.info("container entered", who=api.author.name, action=word, task=target.task.name)
    state = api.node.replica().view()
    if not may_record_container(state, api.author, word, change, api.clock.now()):
        return
    await api.record_on_leader(word, stack_of(target.task.service_labels), change)


def _command_name(body: bytes) -> str:
    """Return the name of the program that ``exec`` starts; its arguments may be secrets."""
    command = members_in(body).get("Cmd")
    words = str(command[0]).split() if isinstance(command, list) and command else []
    return words[0] if words and "=" not in words[0] else "a command"


# -- here ------------------------------------------------------------------------------------


async def _on_engine(
    api: RequestContext, request: ApiRequest, path: str = ""
) -> web.StreamResponse:
    """Have the local engine respond; `path` replaces the request's, without version and query."""
    target = _versioned_path_with_query(request, path) if path else request.http.raw_path
    upgrade = upgrade_of(request.http)
    if upgrade is None:
        return await pass_through(api.engine, request, target)
    closed = asyncio.Event()
    relay = EngineRelay(upgrade.client, closed.set)
    first = f"{request.method} {await api.engine.path_for(target)} HTTP/1.1".encode("latin-1")
    head = upgrade.message(first)
    upgrade.take_over(relay)
    try:
        await relay.open(api.engine.socket, head)
        await closed.wait()
    except OSError as error:
        upgrade.client.write(engine_error(api.engine.socket, error))
    finally:
        relay.close()
    return web.Response()


def _versioned_path_with_query(request: ApiRequest, path: str) -> str:
    prefix = f"/v{request.named_version}" if request.named_version else ""
    query = request.http.rel_url.raw_query_string
    return f"{prefix}{path}?{query}" if query else f"{prefix}{path}"


# -- other nodes -----------------------------------------------------------------------------


def _request(
    request: ApiRequest, action: str, *, container_id: str = "", exec_id: str = ""
) -> container_request.ContainerRequest:
    upgrade = upgrade_of(request.http)
    names = {"content-type", "accept", "origin"}
    return container_request.ContainerRequest(
        method=request.method,
        action=action,
        container_id=container_id,
        exec_id=exec_id,
        query=request.http.rel_url.raw_query_string,
        version=str(request.named_version or ""),
        headers=tuple(
            (str(name), value)
            for name, value in request.http.headers.items()
            if name.lower() in names or name.lower().startswith("sec-websocket-")
        ),
        upgrade="" if upgrade is None else upgrade.protocol,
    )


async def _create_exec(
    api: RequestContext, request: ApiRequest, target: _Target, body: bytes
) -> web.StreamResponse:
    """Create a command in a container; the ID in the response names the node as well."""
    node_id = NodeId(target.node.id)
    if target.is_here:
        path = _versioned_path_with_query(request, f"/containers/{target.container_id}/exec")
        headers = {"Content-Type": JSON}
        path = await api.engine.path_for(path)
        async with api.engine.stream("POST", path, headers=headers, body=body) as answer:
            status = answer.status
            content = await answer.read()
    else:
        sent = replace(_request(request, "exec", container_id=target.container_id), body=body)
        async with api.node.containers().open(target.node, sent) as remote:
            status = (await remote.head()).status
            content = await remote.result()
    if status == HTTPStatus.CREATED:
        created = msgspec.json.decode(content, type=Json)
        content = msgspec.json.encode(
            {**created, "Id": container_request.exec_id_on(node_id, created["Id"])}
        )
    return raw_json_response(content, status=status)


async def _on_node(
    api: RequestContext,
    request: ApiRequest,
    node: Node,
    sent: container_request.ContainerRequest,
    *,
    has_terminal: bool,
) -> web.StreamResponse:
    """Have another node's engine respond."""
    upgrade = upgrade_of(request.http)
    notices = StreamNotices(has_terminal=has_terminal, is_raw=sent.action == "port-forward")
    async with api.node.containers().open(node, sent) as remote:
        with api.background(_send_body(remote, request)) if sent.has_stream else nullcontext():
            head = await remote.head()
            if upgrade is not None and head.status in (
                HTTPStatus.SWITCHING_PROTOCOLS,
                HTTPStatus.OK,
            ):
                relay = RemoteRelay(upgrade.client, notices)
                upgrade.take_over(relay)
                await relay.run(remote, head, upgrade.protocol)
                return web.Response()
            response = web.StreamResponse(status=head.status, reason=head.reason or None)
            response.headers.update(dict(head.headers))
            await request.start(response)
            await _return_data(remote, request, response, notices)
            return response


async def _return_data(
    remote: RunningRequest,
    request: ApiRequest,
    response: web.StreamResponse,
    notices: StreamNotices,
) -> None:
    """Send the response's data; a connection that breaks off means that it is incomplete."""
    is_log = request.path.endswith("/logs")
    try:
        async for chunk in remote.chunks():
            if is_log:
                notices.passed(chunk)
            await response.write(chunk)
    except ClusterError as error:
        log.warning("response of a container is incomplete", path=request.path, error=str(error))
        if is_log:
            await response.write(notices.notice(str(error)))
        transport = request.http.transport
        if transport is None:
            return
        if is_log:
            transport.close()  # sends the notice first
        else:
            transport.abort()
        return
    await response.write_eof()


async def _send_body(remote: RunningRequest, request: ApiRequest) -> None:
    try:
        async for chunk in request.body_chunks():
            for start in range(0, len(chunk), _CHUNK_BYTES):
                await remote.send(chunk[start : start + _CHUNK_BYTES])
        await remote.send_end()
    except ClusterError:
        pass  # the response says why
    except Exception:  # noqa: BLE001 - the HTTP library's, for a client that has gone or sends garbage
        request.abort()  # ends the request, whose data is incomplete
