"""Recognizes requests of the dashboard, and refuses those that other websites forge.

A request is the dashboard's in two cases:

- `stack dashboard` relays it and marks it with `PAGE_HEADER`. That command protects itself.
- It carries a token in a cookie, which a sign-in over TLS has set. The cookie is the session: it
  ends when the token does, on every manager at once, and no manager has to remember it.

Browsers send cookies by themselves, also when another page makes them send a request. So a cookie
counts only if the browser says that the dashboard itself is asking, and a change needs a second
token, which only the dashboard can read (`csrf_token`). Requests with an ``Authorization`` header
are not the dashboard's, since no browser adds that header by itself.
"""

import hashlib
import hmac
from http import HTTPStatus
from typing import Final

from aiohttp import web

from cluster.api.callers.foreign_pages import is_origin_of
from cluster.errors import PermissionDenied
from stack.engine_api.cookies import cookie_value
from stack.engine_api.well_known import CSRF_HEADER, PAGE_HEADER

COOKIE: Final = "__Host-stackyard"
"""Browsers accept this prefix over TLS only, and send the cookie to no other host."""

_ATTRIBUTES: Final = "Path=/; Secure; HttpOnly; SameSite=Strict"


def is_dashboard(http: web.BaseRequest) -> bool:
    """Whether a request comes from the dashboard."""
    return PAGE_HEADER in http.headers or bool(token_of_cookie(http))


def token_of_cookie(http: web.BaseRequest) -> str:
    """Return the text of the token in the session's cookie, "" if the request is no session's."""
    if "Authorization" in http.headers or not has_tls(http):
        return ""
    return cookie_value(http.headers.get("Cookie", ""), COOKIE)


def check_sender(http: web.BaseRequest, token: str, *, has_effect: bool) -> None:
    """Check that a request with a token in its cookie comes from the dashboard itself.

    `has_effect` says whether the request does more than read, as `routing` knows.

    Raises:
        PermissionDenied: another page may have sent it.
    """
    check_origin(http, has_effect=has_effect)
    given = http.headers.get(CSRF_HEADER, "").encode()
    if has_effect and not hmac.compare_digest(given, csrf_token(token).encode()):
        raise PermissionDenied(f"{CSRF_HEADER}: is missing or wrong: reload the page")


def check_origin(http: web.BaseRequest, *, has_effect: bool) -> None:
    """Check by what the browser says that a request comes from a page of this server.

    Raises:
        PermissionDenied: it comes from another site.
    """
    site = http.headers.get("Sec-Fetch-Site")
    origin = http.headers.get("Origin")
    if site is not None:
        is_own = site == "same-origin" or (site == "none" and not has_effect)
    else:
        is_own = origin is None or is_origin_of(http.headers.get("Host", ""), origin)
    if not is_own:
        raise PermissionDenied("the request comes from another page")


def csrf_token(token: str) -> str:
    """Return what a change has to carry beside a cookie with this token."""
    return hmac.new(token.encode(), b"changes by the page", hashlib.sha256).hexdigest()


def sign_in(response: web.Response, token: str) -> None:
    """Let the browser keep a valid token until it is closed."""
    response.headers["Set-Cookie"] = f"{COOKIE}={token}; {_ATTRIBUTES}"


def signed_out() -> web.Response:
    """Return the response that lets the browser forget the token."""
    return web.Response(
        status=HTTPStatus.NO_CONTENT, headers={"Set-Cookie": f"{COOKIE}=; Max-Age=0; {_ATTRIBUTES}"}
    )


def has_tls(http: web.BaseRequest) -> bool:
    """Whether a request came over TLS."""
    return http.transport is not None and http.transport.get_extra_info("ssl_object") is not None
