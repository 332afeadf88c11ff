"""Tests the domains of the reverse proxy from this machine: DNS, ports and certificates."""

import http.client
import socket
import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTP_PORT, HTTPS_PORT
from typing import Final

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.proxy import PROBE_PATH, UP_AGAIN

_CONNECT_S: Final = 3.0
_RESPONSE_S: Final = 10.0
_RENEW_OWN_S: Final = 14 * 86_400
"""A user's own certificate is reported this long before it expires, as nothing renews it."""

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


def problems_of(client: EngineClient, proxy: Json) -> list[list[str]]:
    """Return the problems of each route in a response of ``GET /stackyard/entry``."""
    if not proxy["Nodes"]:
        return [[] for _ in proxy["Routes"]]
    nodes = {node["Status"].get("Addr", "") for node in client.nodes()}
    now_s = client.now_s()

    def of_route(route: Json) -> list[str]:
        if proxy.get("IsOlder") and (route["HasPassword"] or route["Protocol"] != "http"):
            return [f"{route['Name']} needs a newer reverse proxy: {UP_AGAIN}"]
        found = list(_connection_problems(route, proxy, nodes))
        if route["IsShadowed"]:
            found.append(f"is claimed by {route['Service']} too: remove it from one service")
        found.append(certificate_problem(route, now_s))
        return [f"{route['Name']} {text}" for text in found if text]

    with ThreadPoolExecutor(_AT_ONCE) as pool:
        return list(pool.map(of_route, proxy["Routes"]))


def certificate_problem(route: Json, now_s: float) -> str:
    """Return what is wrong with the certificate of a route, "" if nothing."""
    certificate = route["Certificate"]
    error = route.get("CertificateError", "")
    why = f": {error}" if error else ""
    if certificate is None:
        return f"has no certificate yet{why}"
    if certificate["IsOwn"] and certificate["Expires"] < now_s + _RENEW_OWN_S:
        return "needs a newer certificate: give it with 'stack proxy up --certificate'"
    if certificate["Expires"] < now_s:
        return f"has an expired certificate{why}"
    is_late = error or certificate.get("RenewBy", now_s) < now_s
    return f"has a certificate that was not renewed in time{why}" if is_late else ""


def expiry_of(route: Json) -> str:
    """Return when the certificate of a route ends, in UTC."""
    return time.strftime("%Y-%m-%d %H:%M", time.gmtime(route["Certificate"]["Expires"]))


def _connection_problems(route: Json, proxy: Json, nodes: set[str]) -> Iterator[str]:
    """Yield why visitors would not reach a route's service, for each address of its domain.

    `nodes` has the addresses of the cluster's nodes. On port 80, our proxy identifies itself with
    the cluster's ID. A port that the `proxy` still waits for is not tested.
    """
    name = route["Name"]
    service = route["Service"]
    awaited = proxy.get("AwaitedPorts") or ()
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
        if problem:
            yield problem
        elif route["Certificate"] and route["Tasks"] and HTTPS_PORT not in awaited:
            status, body = _ask(address, name, "OPTIONS", route["Path"] or "/", port=HTTPS_PORT)
            if not status:
                yield f"points to {address}, where port 443 does not answer: check the firewall"
            elif status == http.HTTPStatus.BAD_GATEWAY:
                advice = _ADVICE.get(body.partition("=")[2], "see 'stack logs {Service}'")
                yield f"gets no answer from {service} on port {{Port}}: {advice}".format_map(route)
    if route["Port"] and not route["Tasks"]:
        why = "is stopped" if route.get("IsStopped") else "has no running task"
        yield f"is routed to {service}, which {why}"


def _problem_of_port_80(address: str, name: str, cluster_id: str, nodes: set[str]) -> str:
    """Return why our proxy does not answer on port 80 of an address; "" if it does."""
    status, body = _ask(address, name, "GET", PROBE_PATH, port=HTTP_PORT)
    if not status and address in nodes:
        return f"points to {address}, where port 80 is closed: open it in the firewall"
    if not status:
        return f"points to {address}, which is not a node or has port 80 closed: check its DNS"
    if body != cluster_id:
        return f"points to {address}, where another server answers: correct its DNS record"
    return ""


def _ask(address: str, name: str, method: str, path: str, *, port: int) -> tuple[int, str]:
    """Send a request for the domain `name` to one of its addresses.

    Returns the status, or 0 if there is no response. The text is the header Proxy-Status if the
    proxy reports an error, and else the beginning of the body.
    """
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
            return response.status, response.getheader("Proxy-Status", body)
    except (OSError, http.client.HTTPException):
        return 0, ""
