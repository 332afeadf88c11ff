"""Makes the compose project of the reverse proxy: Caddy, with a fixed configuration.

Caddy closes kept connections whenever it loads a configuration. So this one has no domains: each
request finds its certificate, password and route among files (docs/design/reverse-proxy.md).
"""

import ipaddress
import json
from typing import Final, NamedTuple

from stack.engine.payloads import Json
from stack.engine_api import proxy
from stack.engine_api.proxy import DIRECTORY, MAX_LABELS, MAX_PATH_PARTS, PATH_PART

IMAGE: Final = "caddy:2.11.7"
LETS_ENCRYPT: Final = "https://acme-v02.api.letsencrypt.org/directory"
LOCAL_CA: Final = "local"

_ADDRESSES: Final = ("0.0.0.0", "[::]")  # noqa: S104
_HOST: Final = "{http.regexp.name.1}"
_LOCAL: Final = "127.0.0.1:2020"
_CLAIMS: Final = ("Forwarded", "X-Forwarded-*", "X_Forwarded_*", "X_Real_IP")
_ERRORS: Final = {  # their names are those of RFC 9209
    "connection refused": "connection_refused",
    "^dial ": "destination_unavailable",
    "tls: ": "tls_protocol_error",
    "malformed HTTP|http2: ": "http_protocol_error",
    ".": "connection_terminated",
}


class ProxyOptions(NamedTuple):
    """The options of ``stack proxy up``; `ca_root` and `certificate` are paths."""

    image: str
    ca: str
    ca_root: str
    email: str
    certificate: tuple[str, ...]
    behind: tuple[str, ...]
    header: tuple[str, ...]
    constraint: tuple[str, ...]


def proxy_project(options: ProxyOptions, cluster_id: str, replicas: int) -> bytes:
    """Return the content of the reverse proxy's compose file."""
    files = {f"own-{number}": path for number, path in enumerate(options.certificate)}
    config = json.dumps(_config(options, cluster_id, [f"/run/secrets/{name}" for name in files]))
    files |= {"ca-root": options.ca_root} if options.ca_root else {}
    check = ["CMD", "wget", "-qO-", f"http://{_LOCAL}/"]
    caddy = {
        "image": options.image,
        "entrypoint": ["caddy", "run", "--config", "/entry.json"],
        "labels": {proxy.FILES_LABEL: "1"},
        # With an IPv6 address of its own it sees those of clients.
        "ports": [f"{at}:{port}:{port}" for port in (80, 443) for at in _ADDRESSES],
        "read_only": True,
        "environment": {"XDG_DATA_HOME": "/dev/shm"},  # noqa: S108
        "mem_limit": "1g",
        "memswap_limit": "1g",  # no swap, which would take keys to a disk
        "cap_drop": ["ALL"],
        "cap_add": ["NET_BIND_SERVICE"],
        "configs": [{"source": "caddy", "target": "/entry.json"}],
        "secrets": list(files),
        "healthcheck": {"test": check, "interval": "15s", "start_period": "70s"},
        "stop_grace_period": "40s",
        "deploy": {
            "replicas": replicas,
            "placement": {"constraints": options.constraint, "max_replicas_per_node": 1},
            "update_config": {"order": "start-first", "failure_action": "rollback"},
            "rollback_config": {"order": "start-first"},
        },
    }
    project = {"services": {"caddy": caddy}, "configs": {"caddy": {"content": config}}}
    secrets = {name: {"file": path} for name, path in files.items()}
    return json.dumps({**project, "secrets": secrets}).replace("$", "$$").encode()


def _config(options: ProxyOptions, cluster_id: str, own: list[str]) -> Json:
    # The leader reads the issuer. Caddy only answers its challenges, as it is refused any order.
    issuer = {"module": "acme", "ca": options.ca, "email": options.email}
    source = {"via": "http", "url": f"http://{_LOCAL}/key"}
    automation = {
        "policies": [{"issuers": [issuer], "get_certificate": [source]}],
        "on_demand": {"permission": {"module": "http", "endpoint": f"http://{_LOCAL}/refuse"}},
    }
    loaded = {"load_files": [{"certificate": path, "key": path} for path in own]}
    servers = {"local": _server(_LOCAL, _local()), **_public(options, cluster_id)}
    tls = {"automation": automation, "certificates": loaded, "disable_storage_clean": True}
    http = {"servers": servers, "shutdown_delay": "5s", "grace_period": "30s"}
    return {
        "admin": {"disabled": True, "config": {"persist": False}},
        "storage": {"module": "file_system", "root": f"{DIRECTORY}/storage"},
        "apps": {"tls": tls, "http": http},
    }


def _public(options: ProxyOptions, cluster_id: str) -> Json:
    """Return the servers of ports 80 and 443."""
    balancers = [str(ipaddress.ip_network(one)) for one in options.behind]
    # Clients leave their kept connections before a task that ends closes them.
    closing = _route(
        {"vars": {"{http.shutting_down}": ["true"]}},
        {"handler": "headers", "response": {"set": {"Connection": ["close"]}, "deferred": True}},
    )
    # Only its labels give a host in lower case. Empty or surplus ones would vanish there.
    labels = (f"{{http.request.host.labels.{number}}}" for number in range(MAX_LABELS, -1, -1))
    is_whole = _matches("{http.request.host}", "whole", rf"^([^.]+\.){{0,{MAX_LABELS}}}[^.]*$")
    naming = _route(is_whole, {"handler": "vars", "host": ".".join(labels)})
    unknown = _route({}, _response(404, "no service has this name and path\n"))
    decrypted = {"remote_ip": {"ranges": balancers}, "header": {"X-Forwarded-Proto": ["https"]}}
    claims = _route({"not": [{"remote_ip": {"ranges": balancers}}]}, _headers(delete=_CLAIMS))
    first = [closing, naming, claims]
    plain = [
        _route({"path": [proxy.PROBE_PATH]}, _response(200, cluster_id)),
        _route(decrypted, _then(_named())),
        _if_known("host", _redirect(_HOST)),
    ]
    errors = []
    for text, name in _ERRORS.items():
        failed = _response(502, "", {"Proxy-Status": f"stackyard; error={name}"})
        errors.append(_route(_matches("{http.error.message}", "error", text), failed))
    both = {
        "trusted_proxies": {"source": "static", "ranges": balancers},
        "trusted_proxies_strict": 1,  # a balancer appends to what the client has claimed
        "expected_underscore_headers": [one for one in options.header if "_" in one],
        "expected_dot_headers": [one for one in options.header if "." in one],
        "max_header_bytes": 64 * 1024,
        "errors": {"routes": errors},
    }
    both = {key: value for key, value in both.items() if value}  # an older --image lacks some
    http = _server(":80", [*first, *plain, unknown]) | both
    https = _server(":443", [*first, _named(), unknown]) | both | {"tls_connection_policies": [{}]}
    if balancers:
        wrapper = {"wrapper": "proxy_protocol", "allow": balancers, "fallback_policy": "skip"}
        http["listener_wrappers"] = [wrapper]
        https["listener_wrappers"] = [wrapper, {"wrapper": "tls"}]
    return {"http": http, "https": https}


def _named() -> Json:
    """Return the route that finds the file with the longest path, and follows it."""
    parts = f"(?:/({PATH_PART})" * MAX_PATH_PARTS + ")?" * MAX_PATH_PARTS
    paths = [
        "".join(f",{{http.regexp.path.{number + 1}}}" for number in range(length))
        for length in range(MAX_PATH_PARTS, -1, -1)
    ]
    found = "{http.matchers.file.relative}"
    address = "=([0-9.]+):([0-9]+)"
    stopped = _response(503, "This service is stopped. Try again later.\n", {"Retry-After": "60"})
    tls = {"server_name": _HOST, "insecure_skip_verify": True}  # the cluster has chosen the task
    follow = _then(
        _route(_matches(found, "to", f"{address}$"), _forward()),
        _route(_matches(found, "to", f"{address}grpc$"), _forward(versions=["h2c"])),
        _route(_matches(found, "to", f"{address}https$"), _forward(tls=tls)),
        _route(_matches(found, "to", "=stopped$"), stopped),
        _route(_matches(found, "to", "=(.+)$"), _redirect("{http.regexp.to.1}")),
    )
    split = {"path_regexp": {"name": "path", "pattern": f"^{parts}(?:/|$)"}}
    files = _exists(*(f"/routes/{_HOST}/{path}=*" for path in paths))
    return _if_known("host", _then(_password(), _route(split, _then(_route(files, follow)))))


def _password() -> Json:
    """Return the route that answers 401 for a protected domain, unless the login has a file."""
    as_file_name = _headers(replace={"Authorization": [{"search": "/", "replace": "_"}]})
    login = _matches(
        "{http.request.header.Authorization}", "login", r"^(?i:basic) ([\w+=]{4,240})$"
    )
    is_known = _exists(f"/passwords/{_HOST}/={{http.regexp.login.1}}")
    ask = _response(
        401, "This site needs a password.\n", {"WWW-Authenticate": 'Basic realm="site"'}
    )
    check = _then(
        _route({}, as_file_name),
        _route(login, _then(_route(is_known, {"handler": "vars", "login": "known"}))),
        _route({"not": [{"vars": {"login": ["known"]}}]}, ask),
        _route({}, _headers(delete=["Authorization"])),
    )
    return _route(_exists(f"/passwords/{_HOST}/"), check)


def _forward(**transport: object) -> Json:
    client = dict.fromkeys(("X-Forwarded-For", "X-Real-IP"), ("{http.vars.client_ip}",))
    # The cluster balances and drains connections, so each request has its own.
    transport |= {"protocol": "http", "keep_alive": {"enabled": False}, "compression": False}
    return {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": "{http.regexp.to.1}:{http.regexp.to.2}"}],
        "headers": {"request": {"set": {"Host": ["{http.request.hostport}"], **client}}},
        "transport": transport,
        "load_balancing": {"try_duration": "5s"},
    }


def _local() -> list[Json]:
    """Return the routes from which Caddy itself gets certificates, and that of the health check."""
    rewrite = _route({}, {"handler": "rewrite", "uri": f"/keys/{_HOST}"})
    key = _then(rewrite, _route({}, {"handler": "file_server", "root": DIRECTORY}))
    return [
        _if_known("{http.request.uri.query.server_name}", key),
        _route({"path": ["/"], **_exists("/written")}, _response(200)),
        _route({}, _response(404)),
    ]


def _server(address: str, routes: list[Json]) -> Json:
    return {
        "listen": [address],
        "routes": routes,
        "protocols": ["h1", "h2"] if address == ":443" else ["h1"],
        "automatic_https": {"disable": True},
        "read_header_timeout": "1m",
    }


def _route(match: Json, handler: Json) -> Json:
    return {"match": [match], "handle": [handler]}


def _then(*routes: Json) -> Json:
    return {"handler": "subroute", "routes": routes}


def _if_known(variable: str, handler: Json) -> Json:
    """Return a route for a name with a directory; only what the pattern admits gets into a path."""
    is_name = _matches(variable, "name", r"^\.*([a-z0-9][a-z0-9.-]*[a-z0-9])\.?$")
    return _route(is_name, _then(_route(_exists(f"/routes/{_HOST}/"), handler)))


def _exists(*paths: str) -> Json:
    return {"file": {"root": DIRECTORY, "try_files": paths}}


def _headers(**changes: object) -> Json:
    return {"handler": "headers", "request": changes}


def _matches(variable: str, name: str, pattern: str) -> Json:
    return {"vars_regexp": {variable: {"name": name, "pattern": pattern}}}


def _response(status: int, body: str = "", headers: dict[str, str] | None = None) -> Json:
    lists = {name: [value] for name, value in (headers or {}).items()}
    return {"handler": "static_response", "status_code": status, "body": body, "headers": lists}


def _redirect(name: str) -> Json:
    return _response(308, "", {"Location": f"https://{name}{{http.request.uri}}"})
