"""Tests the domains of the reverse proxy from this machine: DNS, ports and certificates."""

import http.client
import json
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Final

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.proxy import PROBE_PATH, SERVICE
from stack.errors import EngineError

_CONNECT_S: Final = 3.0
_RESPONSE_S: Final = 10.0
_RENEW_OWN_S: Final = 14 * 86_400


def problems_of(client: EngineClient, proxy: Json) -> list[list[str]]:
    """Return the problems of each route in a response of ``GET /stackyard/entry``."""
    if not proxy["Nodes"]:
        return [[] for _ in proxy["Routes"]]
    nodes = {node["Status"].get("Addr", "") for node in client.nodes()}
    errors, now_s = _logged_errors(client), client.now_s()

    def of_route(route: Json) -> list[str]:
        name, certificate = route["Name"], route["Certificate"]
        found = list(_connection_problems(route, proxy["ClusterID"], nodes))
        if route["IsShadowed"]:
            found.append(f"is claimed by {route['Service']} too: remove it from one service")
        if certificate is None:
            found.append(f"has no certificate yet{errors.get(name, '')}")
        elif certificate["IsOwn"] and certificate["Expires"] < now_s + _RENEW_OWN_S:
            found.append("needs a newer certificate: give it with 'stack proxy up --certificate'")
        elif certificate["Expires"] < now_s:
            found.append(f"has an expired certificate{errors.get(name, '')}")
        elif certificate.get("RenewBy", now_s) < now_s:
            found.append(f"has a certificate that was not renewed in time{errors.get(name, '')}")
        return [f"{name} {text}" for text in found]

    with ThreadPoolExecutor(32) as pool:
        return list(pool.map(of_route, proxy["Routes"]))


def _connection_problems(route: Json, cluster_id: str, nodes: set[str]) -> Iterator[str]:
    name, service = route["Name"], route["Service"]
    try:
        addresses = {
            str(one[4][0]) for one in socket.getaddrinfo(name, 80, flags=socket.AI_ADDRCONFIG)
        }
    except OSError:
        addresses = set()
        yield "has no address: add a DNS record with the public address of a node"
    for address in sorted(addresses):
        status, body = _ask(address, name, "GET", PROBE_PATH, port=80)
        if not status and address in nodes:
            yield f"leads to {address}, where port 80 is closed: open it in the firewall"
        elif not status:
            yield f"points to {address}, where port 80 is closed or no node is: see its DNS"
        elif body != cluster_id.encode():
            yield f"points to {address}, where another server answers: correct its DNS record"
        elif route["Certificate"] and route["Tasks"]:
            status, _ = _ask(address, name, "OPTIONS", route["Path"] or "/", port=443)
            if not status:
                yield f"leads to {address}, where port 443 does not answer: open it in the firewall"
            elif status == http.HTTPStatus.BAD_GATEWAY:
                yield f"gets no answer from {service} on port {route['Port']}: write {name}:PORT"
    if route["Port"] and not route["Tasks"]:
        yield f"leads to {service}, which has no running task"


def _ask(address: str, name: str, method: str, path: str, *, port: int) -> tuple[int, bytes]:
    """Return the status and the beginning of the response; 0 for none."""
    try:
        with closing(http.client.HTTPConnection(name)) as connection:
            connection.sock = socket.create_connection((address, port), _CONNECT_S)
            connection.sock.settimeout(_RESPONSE_S)
            if port != 80:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # sends no data
                connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
            connection.request(method, path)
            response = connection.getresponse()
            return response.status, response.read(100)
    except (OSError, http.client.HTTPException):
        return 0, b""


def _logged_errors(client: EngineClient) -> dict[str, str]:
    """Return the last error of the CA for each domain; none for a deploy token."""
    found, query = {}, {"stderr": 1, "tail": 1000, "details": 1}
    with suppress(EngineError):
        place = f"services/{SERVICE}"
        for lines in client.logs(
            place, query, framed=True, timestamps=False, timeout_s=_RESPONSE_S
        ):
            for line in lines:
                with suppress(ValueError, KeyError, TypeError):
                    said = json.loads(line.text)
                    found[said["identifier"]] = f": {said['error'][:400]}"
    return found
