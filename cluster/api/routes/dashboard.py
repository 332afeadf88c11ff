"""Handles the session of the dashboard: who its user is, and what they may do.

`dashboard_session` recognizes the requests of a session, and `request_handler` signs in and out,
since both need no credentials.
"""

import socket
from typing import Final

from aiohttp import web

from cluster.api.callers.authentication import Caller
from cluster.api.callers.dashboard_session import csrf_token, has_tls, token_of_cookie
from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.errors import InvalidArgument, NotManager, Unauthenticated, Unavailable
from cluster.model.spec_struct import SpecStruct
from cluster.runtime.log import log

ROUTES = Routes()

_MAX_BODY_BYTES: Final = 1024


class _SignIn(SpecStruct, frozen=True, kw_only=True, gc=False):
    token: str = ""


@ROUTES.add("GET", "/ui/session", owner="node", tokens="engine", dashboard="look", is_plain=True)
async def show_session(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show who uses the dashboard, and the token that its changes have to carry.

    Raises:
        Unauthenticated: a client certificate or a local port is not enough, since every page in
            the browser could use them.
        NotManager: this node has nothing to show.
    """
    if not api.caller.is_dashboard:
        raise Unauthenticated("sign in with a token, or use `stack dashboard`")
    try:
        api.node.replica()
    except NotManager:
        raise
    except Unavailable:  # it has just started: the dashboard waits for it
        log.debug("the dashboard is opened before the state is known")
    return session_response(api.caller, token_of_cookie(request.http))


async def token_to_sign_in(request: ApiRequest) -> str:
    """Return the text of the token with which a user signs in.

    Raises:
        InvalidArgument: there is none, or the browser would not keep it.
    """
    if request.method != "POST" or (request.http.content_length or 0) not in range(
        1, _MAX_BODY_BYTES
    ):
        raise InvalidArgument('send POST with {"Token": "stk_…"} to sign in, DELETE to sign out')
    if not has_tls(request.http):
        raise InvalidArgument("signing in needs TLS: use `stack dashboard` instead")
    pasted = (await request.decoded(decode_body, _SignIn)).token.strip()
    # After its dot, a remote or personal token tells clients where the managers are.
    return pasted.partition(".")[0] or "-"


def session_response(caller: Caller, token: str) -> web.Response:
    """Return a session as JSON; `token` is that of the cookie, "" behind `stack dashboard`."""
    limit = caller.token
    response = json_response(
        {
            "CanWrite": limit is None or not limit.is_read_only,
            "Stacks": None if limit is None or limit.is_read_only else list(limit.stacks),
            "Name": caller.name,
            "Server": socket.gethostname(),
            "CsrfToken": csrf_token(token) if token else "",
            "CanSignOut": bool(token),
        }
    )
    response.headers["Cache-Control"] = "no-store"
    return response
