"""Configures how Caddy passes a request to its service, and lets it wait for a connection.

`rules` has matched the service's virtual address and port with the pattern "to". Only a failed
connection is tried again, as the application may have begun anything that was sent.
docs/design/reverse-proxy.md explains the kept connections and the limits.

This module matches text of Caddy: its errors.
"""

from typing import Final

from stack.engine.payloads import Json
from stack.engine_api.proxy import LASTING_OUTAGES
from stack.features.proxy.caddy_json import exists, matches, response_headers, route, then
from stack.features.proxy.compression import compression, etag_routes
from stack.features.proxy.error_pages import ERROR
from stack.features.proxy.request_logs import SAMPLED, UNLOGGED

WAIT_S: Final = 30
"""A request waits this long for a connection, which covers the restart of most applications."""

MAX_WAITING_OF_SERVICE: Final = 1000
MAX_WAITING: Final = 3000
"""So many requests may begin to wait within `WAIT_S`. Each takes about 140 KiB of the 1 GiB."""

_RETRY_INTERVAL: Final = "1s"  # a shorter one would keep a core busy for a full queue
_RETRIES_AT_ONCE: Final = 1  # the next connection leads to another replica

_IDLE_TIMEOUT: Final = "500ms"
"""Most servers close idle connections later, so a request seldom has to be sent again."""

_HAS_NO_BODY: Final = {"header": {"Content-Length": None, "Transfer-Encoding": None}}
_IS_REPEATABLE: Final = {"method": ["GET", "HEAD", "OPTIONS"], **_HAS_NO_BODY}
"""Only these requests get a kept connection, as Go sends them again if that turns out to be dead.
It may be so at any time: uWSGI closes each connection after its response, without notice."""

_ADDRESS: Final = "{http.regexp.to.1}"
_PORT: Final = "{http.regexp.to.2}"
_TARGET: Final = f"{_ADDRESS}:{_PORT}"

_POOL: Final = "{time.now.unix}-{http.request.remote.host}-{http.request.remote.port}"
"""Caddy pools connections by the text of their address, in which Go ignores the zone of an IPv4
address. With this zone, a connection serves one visitor, and takes requests for one second."""

_SMALL_LENGTH: Final = "^[0-9]{1,4}$"
"""The lengths of the bodies that the proxy reads before it passes their request on."""

_NO_GUESSED_TYPE: Final = {
    "require": {
        "status_code": [200],
        "headers": {"Content-Type": None, "X-Content-Type-Options": ["*"]},
    },
    "set": {"Content-Type": [""]},
}
"""Go guesses a missing type, so a browser would run an upload although its service forbids that."""

_IS_PROBE: Final = {"method": ["OPTIONS"], "header": {"User-Agent": None}}
"""``stack proxy`` wants to know an error at once, and many servers do not implement its method."""


def forward(*, reuses: bool = False, **transport: object) -> list[Json]:
    """Return the handlers that pass a request on; `transport` has the settings of a protocol."""
    plain = _reverse_proxy(transport)
    at_once = plain | _retrying(retries=_RETRIES_AT_ONCE)
    first = [route({}, at_once)]
    if reuses:
        first.insert(0, route(_IS_REPEATABLE, _with_kept_connections(at_once)))
    # Caddy counts failures for each address that it has looked up, and for each fixed upstream.
    by_service = {"dynamic_upstreams": {"source": "a", "name": _ADDRESS, "port": _PORT}}
    waiting = then(
        _unless_unconnected(route({}, plain | by_service | _admitting(MAX_WAITING_OF_SERVICE))),
        _unless_unconnected(route({}, plain | _admitting(MAX_WAITING))),
        route({}, plain | _retrying(try_duration=f"{WAIT_S}s", try_interval=_RETRY_INTERVAL)),
    )
    routes = then(
        route(_IS_PROBE, UNLOGGED),
        *etag_routes(),
        _with_whole_upload(),
        _unless_unconnected(*first),
        route({}, waiting),
    )
    return [*SAMPLED, routes]


def _with_whole_upload() -> Json:
    """Return the route that lets a service respond while it still reads an upload over HTTP/1.1.

    Go discards the unread rest of a body when the response begins, unless it will close the
    connection. A small body is read first, so that API clients keep their connections. Caddy's
    setting `enable_full_duplex` is no way out: it loses the request that follows an unread body.
    """
    is_small = matches("{http.request.header.Content-Length}", "small", _SMALL_LENGTH)
    ways = then(
        route(is_small, {"handler": "vars", "body": "{http.request.body}"}),
        route({"not": [is_small]}, response_headers(set={"Connection": ["close"]})),
    )
    return route({"protocol": "http/1.1", "not": [_HAS_NO_BODY]}, ways)


def _reverse_proxy(transport: Json) -> Json:
    client = dict.fromkeys(("X-Forwarded-For", "X-Real-IP"), ("{http.vars.client_ip}",))
    headers = {"set": {"Host": ["{http.request.hostport}"], **client}}
    defaults = {"protocol": "http", "keep_alive": {"enabled": False}, "compression": False}
    return {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": _TARGET}],
        "headers": {"request": headers, "response": _NO_GUESSED_TYPE},
        "handle_response": [compression()],
        "transport": defaults | transport,
    }


def _with_kept_connections(handler: Json) -> Json:
    """Go repeats a failed GET on each idle connection of its pool, so a pool keeps only one."""
    keep_alive = {"enabled": True, "idle_timeout": _IDLE_TIMEOUT, "max_idle_conns_per_host": 1}
    return handler | {
        "upstreams": [{"dial": f"[::ffff:{_ADDRESS}%{_POOL}]:{_PORT}"}],
        "transport": handler["transport"] | {"keep_alive": keep_alive},
    }


def _retrying(**limits: object) -> Json:
    """Caddy tries each failed connection again, and a sent request only if that matches."""
    return {"load_balancing": {**limits, "retry_match": [{"not": [{"path": ["*"]}]}]}}


def _admitting(count: int) -> Json:
    """Return settings for one try, which is refused once so many have failed within `WAIT_S`."""
    passive = {"fail_duration": f"{WAIT_S}s", "max_fails": count}
    keeping_body = _retrying(try_duration="1ns")  # without any, Caddy closes the request's body
    return {"health_checks": {"passive": passive}, **keeping_body}


def _unless_unconnected(*routes: Json) -> Json:
    """Return a route that passes on the requests that have got no connection, and may wait."""
    other_error = {"not": [matches(ERROR, "unconnected", "^dial ")]}
    give_up = {
        "match": [other_error, _IS_PROBE, exists(f"/{LASTING_OUTAGES}/{_TARGET}")],
        "handle": [{"handler": "error", "error": ERROR}],
    }
    return route({}, then(*routes) | {"errors": {"routes": [give_up]}})
