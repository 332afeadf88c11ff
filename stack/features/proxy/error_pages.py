"""Configures what visitors get while a service does not answer, or is stopped.

This module matches text of Caddy: its errors.
"""

from typing import Final

from stack.engine.payloads import Json
from stack.features.proxy.caddy_json import matches, response, route, then
from stack.features.proxy.request_logs import LOGGED, UNLOGGED, log_failure

ERROR: Final = "{http.error.message}"

_BAD_GATEWAY: Final = 502
_SERVICE_UNAVAILABLE: Final = 503
_RELOAD_S: Final = 10
"""A visitor who keeps the page open sees the site this soon after its return."""

_UNSENT: Final = {
    "connection refused": "connection_refused",
    "^dial |no upstreams available": "destination_unavailable",
}
_SENT: Final = {
    "tls: ": "tls_protocol_error",
    "malformed HTTP|http2: ": "http_protocol_error",
    ".": "connection_terminated",
}
"""Patterns of the errors before and after a connection, with the names that RFC 9209 gives them."""

_PAGE: Final = f"""<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<meta http-equiv="refresh" content="{_RELOAD_S}">
<title>Temporarily unavailable</title>
<body style="font-family: system-ui, sans-serif; text-align: center; margin: 20vh 1em">
<h1>This site is temporarily unavailable</h1>
<p>This page reloads by itself until the site is back.</p>
"""


def error_routes() -> list[Json]:
    """Return the routes that log why a service does not answer, and name it in Proxy-Status.

    A request that was sent may have crashed its server, so no page must repeat it.
    """
    has_left = matches(ERROR, "left", "context canceled")  # the client, that is
    routes = [route({}, LOGGED), route(has_left, UNLOGGED)]
    for pattern, name in (_UNSENT | _SENT).items():
        was_sent = pattern in _SENT
        respond = response if was_sent else _page_or_text
        answer = respond(_BAD_GATEWAY, "", {"Proxy-Status": f"stackyard; error={name}"})
        logged = log_failure(name, is_sampled=was_sent)
        routes.append(route(matches(ERROR, "error", pattern), *logged, answer))
    return routes


def stopped_response() -> Json:
    """Return the handler for the domains of a stopped service."""
    text = "This service is stopped. Try again later.\n"
    return _page_or_text(_SERVICE_UNAVAILABLE, text, {"Retry-After": "60"})


def _page_or_text(status: int, body: str, headers: dict[str, str]) -> Json:
    """Return a handler that gives browsers the page; a reload would drop the data of a form."""
    is_browser = {"method": ["GET"], "header": {"Accept": ["*text/html*"]}}
    of_page = {**headers, "Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-store"}
    return then(
        route(is_browser, response(status, _PAGE, of_page)),
        route({}, response(status, body, headers)),
    )
