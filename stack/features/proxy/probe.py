"""Tests the domains of the reverse proxy from this machine: DNS, ports and certificates."""

import http.client
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTP_PORT, HTTPS_PORT
from typing import Final, NamedTuple

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.proxy import LOOP_REMEDY, PROBE_PATH, WILDCARD
from stack.features.proxy.certificates import certificate_problem
from stack.features.proxy.outages import is_only_noted, outage_of

_CONNECT_S: Final = 3.0
_RESPONSE_S: Final = 10.0

_AT_ONCE: Final = 32
"""So many routes are tested at a time, as each may wait for several time limits."""

_BODY_BYTES: Final = 100
"""Enough of a response to compare it with the cluster's ID."""
_ADVICE: Final = {
    "connection_refused": "nothing listens there; write {Name}:PORT, and listen on 0.0.0.0",
    "destination_unavailable": "its tasks cannot be reached; run 'stack cluster doctor'",
    "tls_protocol_error": "the TLS handshake fails; remove 'protocol: https' if it serves no TLS",
    "http_protocol_error": "it does not speak {Protocol}; set 'protocol' to grpc, https or http",
    "connection_terminated": "it closes the connection; set 'protocol: https' if it expects TLS, "
    "or see 'stack logs {Service}'",
}

_CDN_TLS_ERRORS: Final = (525, 526)
"""Cloudflare's statuses for a failed TLS handshake with a server, and an untrusted certificate."""

_CDN_ERRORS: Final = range(520, 525)
"""Cloudflare's statuses for a server that it cannot reach, or that does not answer."""

_BEHIND_A_CDN: Final = 'see "Behind Cloudflare or another CDN" in docs/reference/reverse-proxy.md'

_SAMPLE_LABEL: Final = "stackyard-probe."
"""A wildcard is tested with the name that has this label in place of the star."""


class _Response(NamedTuple):
    """What a request has got.

    Attributes:
        status: 0 if there is no response.
        text: the header Proxy-Status if the proxy reports an error, or else the body's beginning.
        location: where a redirect leads.
    """

    status: int = 0
    text: str = ""
    location: str = ""


def problems_of(client: EngineClient, proxy: Json) -> list[list[str]]:
    """Return the problems of each route in a response of ``GET /stackyard/entry``."""
    if not proxy["Nodes"]:
        return [[] for _ in proxy["Routes"]]
    nodes = {node["Status"].get("Addr", "") for node in client.nodes()}
    now_s = client.now_s()

    def of_route(route: Json) -> list[str]:
        found = list(_connection_problems(route, proxy, nodes))
        if route["IsShadowed"]:
            found.append(f"is claimed by {route['Service']} too: remove it from one service")
        found.append(certificate_problem(route, now_s))
        return [f"{route['Name']} {text}" for text in found if text]

    with ThreadPoolExecutor(_AT_ONCE) as pool:
        return list(pool.map(of_route, proxy["Routes"]))


def _connection_problems(route: Json, proxy: Json, nodes: set[str]) -> Iterator[str]:
    """Yield why visitors would not reach a route's service, for each address of its domain.

    `nodes` has the addresses of the cluster's nodes. Our proxy identifies itself with the
    cluster's ID. A port that the `proxy` still waits for is not tested.
    """
    name = route["Name"].replace(WILDCARD, _SAMPLE_LABEL)
    service = route["Service"]
    awaited = proxy["AwaitedPorts"]
    try:
        found = socket.getaddrinfo(name, HTTP_PORT, flags=socket.AI_ADDRCONFIG)
        addresses = {str(socket_address[0]) for *_, socket_address in found}
    except OSError:
        addresses = set()
        yield "has no address: add a DNS record with the public address of a node"
    for address in sorted(addresses):
        problem = ""
        if HTTP_PORT not in awaited:
            problem = _problem_of_port_80(address, name, proxy["ClusterID"], nodes)
        is_served = route["Certificate"] and route["Tasks"] and HTTPS_PORT not in awaited
        if is_served and not problem:
            problem = _problem_of_port_443(address, name, route)
        if problem:
            yield problem
    if "Outage" in route and not is_only_noted(route):
        yield f"{outage_of(route)}; {route['Outage']['Remedy']}"
    elif route["Port"] and not route["Tasks"]:
        why = "is stopped" if route["IsStopped"] else "has no running task"
        yield f"is routed to {service}, which {why}"


def _problem_of_port_80(address: str, name: str, cluster_id: str, nodes: set[str]) -> str:
    """Return why our proxy does not answer on port 80 of an address; "" if it does."""
    response = _ask(address, name, "GET", PROBE_PATH, port=HTTP_PORT)
    if not response.status and address in nodes:
        return f"points to {address}, where port 80 is closed: open it in the firewall"
    if not response.status:
        return f"points to {address}, which is not a node or has port 80 closed: check its DNS"
    if response.location == f"https://{name}{PROBE_PATH}":
        return _problem_behind_redirect(address, name, cluster_id)
    if response.text == cluster_id:
        return ""
    other = f"points to {address}, where another server answers: correct its DNS record"
    return _problem_of_cdn(address, response) or other


def _problem_behind_redirect(address: str, name: str, cluster_id: str) -> str:
    """Return why our proxy does not answer behind a server that redirects to HTTPS, as CDNs do."""
    response = _ask(address, name, "GET", PROBE_PATH, port=HTTPS_PORT)
    if response.text == cluster_id:
        return ""
    return _problem_of_cdn(address, response) or (
        f"points to {address}, which redirects to HTTPS, where this cluster does not identify "
        "itself: if that is your CDN or load balancer, let it forward to a node; otherwise "
        "correct the DNS record"
    )


def _problem_of_port_443(address: str, name: str, route: Json) -> str:
    """Return why a route's service does not answer over HTTPS at an address; "" if it does."""
    path = route["Path"] or "/"
    response = _ask(address, name, "OPTIONS", path, port=HTTPS_PORT)
    if not response.status:
        return f"points to {address}, where port 443 does not answer: check the firewall"
    if response.status == http.HTTPStatus.BAD_GATEWAY:
        advice = _ADVICE.get(response.text.partition("=")[2], "see 'stack logs {Service}'")
        return f"gets no answer from {{Service}} on port {{Port}}: {advice}".format_map(route)
    if response.location == f"https://{name}{path}":
        return (
            f"redirects to itself: {LOOP_REMEDY}; if a CDN or load balancer forwards HTTPS to port "
            "80, let it use port 443, or name it with 'stack proxy up --behind'"
        )
    return _problem_of_cdn(address, response)


def _problem_of_cdn(address: str, response: _Response) -> str:
    """Return what a CDN reports about its connection to the proxy; "" if it reports nothing."""
    if response.status in _CDN_TLS_ERRORS:
        what = "does not accept the proxy's certificate"
    elif response.status in _CDN_ERRORS:
        what = "cannot reach the proxy"
    else:
        return ""
    return f"points to a CDN at {address}, which {what} (status {response.status}): {_BEHIND_A_CDN}"


def _ask(address: str, name: str, method: str, path: str, *, port: int) -> _Response:
    """Send a request for the domain `name` to one of its addresses."""
    try:
        with closing(http.client.HTTPConnection(name)) as connection:
            connection.sock = socket.create_connection((address, port), _CONNECT_S)
            connection.sock.settimeout(_RESPONSE_S)
            if port != HTTP_PORT:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                # Any certificate will do, as the request has no data and only tests the way.
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
                connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
            connection.request(method, path)
            response = connection.getresponse()
            body = response.read(_BODY_BYTES).decode(errors="replace")
            text = response.getheader("Proxy-Status", body)
            location = response.getheader("Location", "").replace(":443/", "/", 1)
            return _Response(response.status, text, location)
    except OSError, http.client.HTTPException:
        return _Response()
