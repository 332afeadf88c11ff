"""Handles the requests of the Docker Engine API: who may send them, and who answers.

A client does not notice where which part of its request is handled. For each request the server

1. identifies the caller (`authentication`). An unauthenticated client gets a 401, whatever else is
   wrong with its request.
2. checks the client's release and API version, and adapts the request if the local engine is older
   than the client (`engine_compatibility`).
3. finds the route (`routing`). Without one, a path of the cluster is a 404, and every other path
   goes to the local engine (`passthrough`).
4. waits until this manager's copy of the state is current, if the route reads it.
5. calls the handler with a `RequestContext`. If the handler needs the leader, it raises
   `LeaderRequired` before it has changed anything, and the request is forwarded (`forwarding`).

Requests with a deploy token are stricter: all but those for the engine go to the leader, which
alone knows the latest tokens, and are refused unless the route is open to them. A response that
takes long, such as a log, is cut off when the token ends. So is that to a personal token,
whose requests are otherwise those of an administrator, or of a read-only token.

The dashboard and read-only tokens may send what a route opens to them (`routing.DashboardAccess`),
and get responses without values of variables and contents of configs. Any manager answers what they
read.

Errors of `cluster.errors` become responses here and nowhere else (`error_response`). Upgraded
connections never reach this module: `client_connection` relays them to the engine.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from http import HTTPStatus
from pathlib import Path

from aiohttp import web

from cluster.api.callers import dashboard_session
from cluster.api.callers.authentication import (
    NEWEST_VERSION,
    AuthenticationFailures,
    Caller,
    caller_of_connection,
    caller_of_token,
    is_token_port,
    origin_of,
    token_of,
)
from cluster.api.callers.foreign_pages import check_page
from cluster.api.context import RequestContext
from cluster.api.error_response import (
    error_response,
    message_response,
    sent,
    size_of,
    without_values_in,
)
from cluster.api.forwarding import forward_to_leader, is_forwarded
from cluster.api.local_node import CertificateExpired, LeaderRequired
from cluster.api.passthrough import pass_through
from cluster.api.request import ApiRequest
from cluster.api.routes import (
    audit,
    certificates,
    changes,
    conditions,
    containers,
    dashboard,
    images,
    networks,
    nodes,
    pruning,
    secrets_configs,
    service_actions,
    services,
    stacks,
    swarm,
    system,
    task_containers,
    tasks,
    tokens,
    trials,
)
from cluster.api.routing import Handler, Match, Route, RouteTable
from cluster.api.serving.dashboard_files import SESSION, DashboardFiles, is_dashboard_file
from cluster.api.serving.engine_compatibility import adapt_request, create_in_networks
from cluster.api.serving.served_routes import ServedRoutes
from cluster.api.serving.token_access import check_target
from cluster.api.tokens.token_memory import (
    MOST_CONNECTIONS,
    OF_ONE_REQUEST,
    RequestMemory,
    TokenMemory,
    slow_after_s,
)
from cluster.api.tokens.token_time import TokenTime
from cluster.api.transport.tls_protocol import UNAUTHENTICATED_CLIENT
from cluster.api.versions import UnsupportedVersion, check_version, common_version, offered_version
from cluster.commands.access.token_scope import denied
from cluster.commands.access.tokens import authenticate
from cluster.engine.api_version import ApiVersion, parse_version, split_path
from cluster.engine.client import EngineClient
from cluster.errors import (
    ClusterError,
    InvalidArgument,
    NoLeader,
    NotLeader,
    PermissionDenied,
    Unauthenticated,
)
from cluster.model.nodes.certificate_expiry import RENEW
from cluster.model.token import DeployToken
from cluster.model.units import QUOTED_CHARACTERS
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from stack.engine_api.docker_phrases import PAGE_NOT_FOUND
from stack.engine_api.releases import CLIENT_PRODUCT, RELEASE_HEADER, is_too_old, too_old
from stack.version import package_version

CORE_ROUTES = (
    *system.ROUTES,
    *services.ROUTES,
    *tasks.ROUTES,
    *nodes.ROUTES,
    *containers.ROUTES,
    *task_containers.ROUTES,
    *networks.ROUTES,
    *swarm.ROUTES,
    *certificates.ROUTES,
    *pruning.ROUTES,
    *secrets_configs.ROUTES,
    *stacks.ROUTES,
    *conditions.ROUTES,
    *tokens.ROUTES,
    *audit.ROUTES,
    *images.ROUTES,
    *dashboard.ROUTES,
    *service_actions.ROUTES,
    *trials.ROUTES,
    *changes.ROUTES,
)

TOKEN_ROUTES = RouteTable(images.TOKEN_ROUTES)
"""Routes for requests with a deploy token; for all others these paths are the engine's."""


_TOKEN_CHECK_INTERVAL_S = 1.0
_FORWARD_ATTEMPTS = 5  # the leader may change while a request is on its way


class RequestHandler:
    """Handles each request, and turns errors into responses."""

    def __init__(
        self,
        context: RequestContext,
        feature_routes: Callable[[], Sequence[Route]],
        own_socket: Path,
    ) -> None:
        self._context = context
        self.routes = ServedRoutes(CORE_ROUTES, feature_routes)
        self._own_socket = own_socket
        self._failures = AuthenticationFailures(context.clock)
        self._dashboard = DashboardFiles()
        self._memory = TokenMemory()
        self._time = TokenTime(context.node, context.clock, context.group)

    async def handle(self, http: web.BaseRequest) -> web.StreamResponse:
        """Answer a request, also one that has no credentials or ends in an error."""
        is_remote = is_token_port(http)
        if is_dashboard_file(http.rel_url.raw_path) and not is_remote:
            return self._dashboard.answer(http)
        engine = self._context.engine
        served_there = await engine.newest_version()
        offered = offered_version(served_there)
        request = ApiRequest(http, common_version(served_there))
        is_administrator = False
        try:
            if request.path == SESSION and http.method != "GET" and not is_remote:
                response = await self._change_session(request)
            else:
                # First: an unauthenticated client gets a 401, whatever else is wrong.
                caller = await self._caller_of(request, is_remote=is_remote)
                is_administrator = caller.credential is None
                if caller.person is not None and is_dashboard_file(http.rel_url.raw_path):
                    return self._dashboard.answer(http)  # for `stack dashboard` on the token port
                request.headers = await _common_headers(engine, str(offered))
                _check_client(http.headers.get("User-Agent", ""))
                await self._settle_version(request, offered)
                with self._watching_person(request, caller):
                    response = await self._answer(request, caller)
        except UnsupportedVersion as error:
            if error.is_plain:
                response = web.Response(status=HTTPStatus.BAD_REQUEST, text=f"{error}\n")
            else:
                response = error_response(error)
        except NotLeader as error:
            response = error_response(_with_way_out(error) if is_administrator else error)
        except ClusterError as error:
            response = error_response(error)
        except web.HTTPException as error:
            response = message_response(error.status, error.reason)
        except ConnectionError:
            raise
        except Exception as error:
            log.exception("request failed", method=http.method, path=request.path)
            response = message_response(
                HTTPStatus.INTERNAL_SERVER_ERROR, f"internal error: {type(error).__name__}"
            )
        if response.prepared:
            return response
        request.add_headers(response)
        return await sent(response, http)

    async def _settle_version(self, request: ApiRequest, offered: ApiVersion) -> None:
        """Set the version of the response, and let the client send a body that it holds back.

        Raises:
            InvalidArgument: an unsupported version.
        """
        http = request.http
        of_first_node = _version_of_first_node(http)
        request.newest = of_first_node or request.newest
        text, _ = split_path(http.rel_url.raw_path)
        request.version = check_version(text, of_first_node or offered)
        if http.headers.get("Expect", "").lower() == "100-continue":
            await http.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")

    async def _caller_of(self, request: ApiRequest, *, is_remote: bool) -> Caller:
        """Return the caller of a request.

        Raises:
            Unauthenticated: the client has no valid credentials.
        """
        http = request.http
        text = ""
        has_effect = self.routes.has_effect(request.method, request.path, request.query)
        try:
            text = token_of(http)
            if not text:
                caller = caller_of_connection(http)
                check_page(
                    lambda name: http.headers.get(name, ""), http.transport, has_effect=has_effect
                )
                return caller._replace(is_dashboard=dashboard_session.is_dashboard(http))
            if dashboard_session.token_of_cookie(http):
                dashboard_session.check_sender(http, text, has_effect=has_effect)
            await self._context.node.ensure_current()
            token = self._authenticate(text)
            if is_remote and token.remote_key is None:
                raise Unauthenticated("this port takes only tokens that were created with --remote")
        except NotLeader as error:  # it names managers, and this client is not authenticated yet
            raise (_without_names(error) if is_remote else error) from None
        except Unauthenticated as error:
            if text or "Sec-Fetch-Site" not in http.headers:  # browsers ask before signing in
                await self._failures.record(origin_of(http).place, str(error))
            raise
        unauthenticated = http.transport and http.transport.get_extra_info(UNAUTHENTICATED_CLIENT)
        if unauthenticated:
            unauthenticated.release()  # from here on it may be idle
        is_dashboard = dashboard_session.is_dashboard(http)
        return caller_of_token(token, origin_of(http), is_dashboard=is_dashboard)

    async def _change_session(self, request: ApiRequest) -> web.StreamResponse:
        """Sign a user of the dashboard in or out, who needs no credentials for that."""
        dashboard_session.check_origin(request.http, has_effect=True)
        if request.method == "DELETE":
            return dashboard_session.signed_out()
        text = await dashboard.token_to_sign_in(request)
        try:
            await self._context.node.ensure_current()
            token = self._authenticate(text)
        except Unauthenticated as error:
            await self._failures.record(origin_of(request.http).place, str(error))
            raise
        caller = caller_of_token(token, origin_of(request.http), is_dashboard=True)
        log.info("signed in to the dashboard", token=token.name, origin=caller.origin.place)
        response = dashboard.session_response(caller, text)
        dashboard_session.sign_in(response, text)
        return response

    async def _answer(self, request: ApiRequest, caller: Caller) -> web.StreamResponse:
        if caller.token is not None:
            with self._memory.request(caller.token) as request.memory:
                answering = self._answer_within_memory_limit(
                    caller.token, request, caller, request.memory
                )
                return await self._time.charged(caller.token, answering)
        match = self.routes.find(request.method, request.path)
        if caller.is_dashboard and (match is None or match.route.dashboard == "never"):
            path = request.path[:QUOTED_CHARACTERS]
            raise PermissionDenied(
                f"the dashboard may not send {request.method} {path}: use `stack`"
            )
        engine = await self._context.engine.newest_version()
        named = request.named_version
        if engine is not None and named is not None and engine < named:
            others = await adapt_request(engine, request)
            if others:
                creating = create_in_networks(self._own_socket, request, others, engine)
                return await self._context.run_to_completion(creating)
        if match is None:
            if self.routes.is_cluster_path(request.path):
                return message_response(HTTPStatus.NOT_FOUND, PAGE_NOT_FOUND)
            return await pass_through(self._context.engine, request)
        route, request.parameters = match
        context = self._context.for_request(caller, route.action(request.query), request.consent)
        handler = _when_current(route.handler) if route.reads_cluster else route.handler
        response = await self._on_leader_if_needed(handler, request, context)
        is_plain = caller.sees_values or route.is_plain
        return response if is_plain else await _without_values(response)

    async def _answer_within_memory_limit(
        self, token: DeployToken, request: ApiRequest, caller: Caller, memory: RequestMemory
    ) -> web.StreamResponse:
        """Answer a request with a deploy token, within the token's connections and memory.

        If there is no room for the response to a GET, the response is dropped. It is made again
        once there is room, and counts against the token until it is sent.
        """
        transport = request.http.transport
        if transport is not None and not self._memory.may_connect(token, transport):
            problem = f"deploy token {token.name} has {MOST_CONNECTIONS} connections"
            refusal = message_response(
                HTTPStatus.SERVICE_UNAVAILABLE, f"{problem}: close those that are idle"
            )
            refusal.force_close()
            return refusal
        await memory.take(OF_ONE_REQUEST)
        response = await self._answer_token(token, request, caller)
        size = size_of(response)
        if request.method == "GET" and not memory.take_now(size):
            del response  # it must not take memory while the request waits for room
            await memory.take(size)
            response = await self._answer_token(token, request, caller)
        request.add_headers(response)
        try:
            async with asyncio.timeout(slow_after_s(size) if size else None):
                return await sent(response, request.http)
        except TimeoutError:
            raise ConnectionError("the client does not read the response") from None

    async def _answer_token(
        self, token: DeployToken, request: ApiRequest, caller: Caller
    ) -> web.StreamResponse:
        """Answer a request with a deploy token, on this node or the leader, as its route says."""
        await self._time.wait(token)
        method = request.method
        path = request.path
        match = _match_for_token(self.routes, caller, token, method, path)
        if match is None:
            action = f"{method} {path}"
        else:
            request.parameters = match.parameters
            action = match.route.action(request.query)
        context = self._context.for_request(caller, action, request.consent)
        is_plain = caller.sees_values or match is None or match.route.is_plain
        if match is not None and match.route.tokens == "engine":
            response = await match.route.handler(context, request)
            return response if is_plain else await _without_values(response)
        # Any manager answers what the dashboard or a read-only token only reads.
        is_looking = not caller.sees_values and not self.routes.has_effect(
            method, path, request.query
        )

        async def checked(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
            if not is_looking:
                _ = api.store  # a manager that does not lead forwards the request
            try:
                if match is None:
                    way_out = "no deploy token may, so ask an administrator"
                    raise denied(token, f"send {method} {path[:QUOTED_CHARACTERS]}", way_out)
                if not token.is_read_only:  # this also brings the token's view up to date
                    await compute(lambda: check_target(token, api, request))
                return await match.route.handler(api, request)
            except PermissionDenied as error:
                await api.record_refusal(str(error))
                raise

        with self._context.background(self._abort_when_token_ends(token, request)):
            if match is not None and match.route.tokens == "here":
                return await match.route.handler(context, request)
            response = await self._on_leader_if_needed(checked, request, context)
        return response if is_plain else await _without_values(response)

    def _authenticate(self, text: str) -> DeployToken:
        return authenticate(self._context.state, text, self._context.clock.now())

    async def _abort_when_token_ends(self, token: DeployToken, request: ApiRequest) -> None:
        """Close the connection, such as that of a log, when the token ends or loses a right."""
        text = token_of(request.http)
        while True:
            await asyncio.sleep(_TOKEN_CHECK_INTERVAL_S)
            try:
                current = self._authenticate(text)
            except Unauthenticated:
                break
            except ClusterError:
                continue  # this node is not a manager at the moment
            if not set(token.grants) <= set(current.grants):
                break
        request.abort()

    def _watching_person(self, request: ApiRequest, caller: Caller) -> AbstractContextManager[None]:
        """Return a context in which the connection of a person ends with their access."""
        if caller.person is None:
            return nullcontext()
        text = token_of(request.http)
        return self._context.background(self._abort_unless_confirmed(text, request))

    async def _abort_unless_confirmed(self, text: str, request: ApiRequest) -> None:
        """Close the connection when the token ends, or this node cannot tell whether it has.

        A manager that is demoted, or cut off from the others, would not learn of a removal.
        """
        while True:
            await asyncio.sleep(_TOKEN_CHECK_INTERVAL_S)
            try:
                await self._context.node.ensure_current()
                self._authenticate(text)
            except ClusterError:
                request.abort()
                return

    async def _on_leader_if_needed(
        self, handler: Handler, request: ApiRequest, context: RequestContext
    ) -> web.StreamResponse:
        """Call the handler, or forward the request if the handler needs the leader."""
        node = context.node
        for _ in range(_FORWARD_ATTEMPTS):
            try:
                return await handler(context, request)
            except LeaderRequired:
                if is_forwarded(request):  # never twice
                    raise NotLeader("the leader changed during the request: try again") from None
            if await node.manager().wait_leader():
                continue
            try:
                return await forward_to_leader(node, request, context.caller)
            except NotLeader:
                continue  # the leader changes: nothing was done
        raise NotLeader("the cluster's leadership is changing: try again")


def _with_way_out(error: NotLeader) -> NotLeader:
    """Return the error with the steps by which this manager would take over, if there are any."""
    if not error.way_out:
        return error
    return NoLeader(f"{error} {error.way_out}").with_code("may-take-over")


def _without_names(error: NotLeader) -> NotLeader:
    """Return what a client may learn of a missing leader before it is authenticated."""
    if isinstance(error, CertificateExpired):
        text = f"a manager's certificate has expired: an administrator has to {RENEW}"
        return NoLeader(text).with_code("managers-expired")
    return NoLeader("this manager has no leader")


def _check_client(user_agent: str) -> None:
    """Refuse a `stack` that names a release before the oldest one.

    Raises:
        InvalidArgument: it does.
    """
    version = user_agent.removeprefix(CLIENT_PRODUCT)
    if version != user_agent and is_too_old(version):
        raise InvalidArgument(too_old("this client", version, f"install {package_version()}"))


def _match_for_token(
    routes: RouteTable, caller: Caller, token: DeployToken, method: str, path: str
) -> Match | None:
    """Return the route of a request with a token, None if the token may not send it."""
    if token.is_read_only:
        match = routes.find(method, path)
        return match if match is not None and match.route.dashboard == "look" else None
    match = TOKEN_ROUTES.find_for_token(method, path) or routes.find_for_token(method, path)
    if caller.is_dashboard and match is not None and match.route.dashboard == "never":
        return None
    return match


async def _without_values(response: web.StreamResponse) -> web.StreamResponse:
    return await compute(lambda: without_values_in(response))


def _when_current(handler: Handler) -> Handler:
    """Return a handler that first waits for all that was acknowledged before the request."""

    async def answer(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
        await api.node.ensure_current()
        return await handler(api, request)

    return answer


def _version_of_first_node(http: web.BaseRequest) -> ApiVersion | None:
    """Return the newest version of the manager that forwarded a request, None without one.

    The managers' engines may differ, and the client only knows the version of the manager that it
    has connected to.
    """
    text = http.headers.get(NEWEST_VERSION, "")
    with InvalidArgument.wraps(NEWEST_VERSION, InvalidArgument):
        return common_version(parse_version(text)) if text else None


async def _common_headers(engine: EngineClient, offered: str) -> dict[str, str]:
    return {
        "Api-Version": offered,
        "Docker-Experimental": "false",
        "Ostype": "linux",
        "Server": f"Docker/{await engine.release() or 'unknown'} (linux)",
        RELEASE_HEADER: package_version(),
    }
