"""Makes the compose project of the reverse proxy: Caddy, with a fixed configuration.

Caddy closes idle connections whenever it loads a configuration, so this one names no domains and
never changes. Each request looks up its certificate, password and route in files, which the leader
writes to `DIRECTORY` (docs/design/reverse-proxy.md). `forwarding` then passes it on.
"""

import ipaddress
import json
import re
from typing import Final, NamedTuple

from stack.engine.payloads import Json
from stack.engine_api import proxy
from stack.engine_api.proxy import DIRECTORY, MAX_LABELS, MAX_PATH_PARTS, PATH_PART
from stack.features.proxy.caddy_json import (
    ROUTE,
    exists,
    matches,
    request_headers,
    response,
    response_headers,
    route,
    then,
)
from stack.features.proxy.error_pages import error_routes, stopped_response
from stack.features.proxy.forwarding import forward
from stack.features.proxy.request_logs import (
    SERVER_LOGS,
    UNLOGGED,
    logging_config,
    request_id_routes,
)

IMAGE: Final = "caddy:2.11.7"
LETS_ENCRYPT: Final = "https://acme-v02.api.letsencrypt.org/directory"
LOCAL_CA: Final = "local"
PORTS: Final = (proxy.HTTP_PORT, proxy.HTTPS_PORT)

AMBIGUOUS_PATH: Final = r"\.\.|/\./|//|[\\%;[:cntrl:]]"
"""What servers resolve, drop or decode again in different ways, in a path that is decoded once."""

MAX_SILENCE: Final = "168h"
"""How long the client of a stream may send nothing. TCP's keepalive finds dead clients earlier."""

MAX_READING_PAUSE: Final = "1h"
"""This is shorter, as a paused download holds buffers of the proxy and a worker of its service."""

_ADDRESSES: Final = ("0.0.0.0", "[::]")  # noqa: S104
_HOST: Final = "{http.regexp.name.1}"
"""The domain of a request, once `_if_known` has checked it."""

_SITE: Final = "{http.vars.site}"
"""The name of that domain's directories, or of those of the wildcard that covers it."""

_TARGET: Final = "([0-9.]+):([0-9]+)"
_KEEP_FILE: Final = {"handler": "vars", "route": "{http.matchers.file.relative}"}

_IS_UPGRADE: Final = {"header": {"Upgrade": ["*"]}}
"""The requests for a WebSocket or the like, which only HTTP/1.1 can pass on."""

_LOGIN_HEADER: Final = "Stackyard-Login"
"""It holds the request's login as the name of a file, while the password is checked."""

_LOCAL: Final = "127.0.0.1:2020"
"""The address of the server that only Caddy itself and the health check use."""

_ADDRESS_HEADERS: Final = ("Forwarded", "X-Forwarded-*", "X_Forwarded_*", "X_Real_IP")
"""The headers with which a client could claim another address."""

_MAX_HEADER_BYTES: Final = 64 * 1024
"""Enough for large cookies, and little enough that many connections fit into the memory limit."""

_HEAP_GROWTH_PERCENT: Final = 300
"""With Go's default of 100, Caddy spends a tenth of its time on collecting its small heap."""

_CPU_SHARES: Final = 8192
"""The proxy's weight on a busy node, where other containers have 1024.

Each node protects the proxy's memory by itself, in `cluster.features.proxy.memory`.
"""

_NODE_CHECK_TIMEOUT: Final = "2s"
"""A load balancer gets an answer before its own time limit, even if stack-netd hangs."""

_PAUSES: Final = {"read_idle_timeout": MAX_SILENCE, "write_idle_timeout": MAX_READING_PAUSE}
_PAUSES_RELEASE: Final = (2, 11, 7)
"""The first release of Caddy that is known to have these settings; others may refuse to start."""

# The statuses of HTTP. This module is pure, so it may not import them from the package `http`.
_OK: Final = 200
_PERMANENT_REDIRECT: Final = 308
_UNAUTHORIZED: Final = 401
_NOT_FOUND: Final = 404
_BAD_GATEWAY: Final = 502


class StoredFile(NamedTuple):
    """A file that the cluster has as a secret of the proxy."""

    secret_name: str


class ProxyOptions(NamedTuple):
    """The options of ``stack proxy up`` with their defaults.

    `ca_root`, `ca_account`, `dns` and `certificate` are paths, or `StoredFile`s of an earlier run.
    """

    image: str = IMAGE
    ca: str = LETS_ENCRYPT
    ca_root: str | StoredFile = ""
    ca_account: str | StoredFile = ""
    dns: str | StoredFile = ""
    email: str = ""
    certificate: tuple[str | StoredFile, ...] = ()
    behind: tuple[str, ...] = ()
    header: tuple[str, ...] = ()
    constraint: tuple[str, ...] = (proxy.ON_MANAGERS,)


def allows_pauses(image: str) -> bool:
    """Whether an image's tag names a release of Caddy that can be told to allow long pauses."""
    found = re.search(r":v?(\d+)\.(\d+)\.(\d+)[^/]*$", image)
    return found is not None and tuple(map(int, found.groups())) >= _PAUSES_RELEASE


def proxy_project(options: ProxyOptions, cluster_id: str, replicas: int) -> bytes:
    """Return the content of the reverse proxy's compose file."""
    numbered = enumerate(options.certificate)
    files = {f"{proxy.OWN_CERTIFICATE}{number}": file for number, file in numbered}
    own_certificates = [f"/run/secrets/{name}" for name in files]
    config = json.dumps(_config(options, cluster_id, own_certificates))
    if options.ca_root:
        files[proxy.CA_ROOT] = options.ca_root
    if options.ca_account:
        files[proxy.CA_ACCOUNT] = options.ca_account
    mounted: list[str | Json] = list(files)
    if options.dns:
        files[proxy.DNS_SETTINGS] = options.dns
        # Only the leader needs it. Caddy has no capability with which to read another user's file.
        mounted.append({"source": proxy.DNS_SETTINGS, "uid": "65534", "mode": 0o400})
    check = ["CMD", "wget", "-qO-", f"http://{_LOCAL}/"]
    caddy = {
        "image": options.image,
        "entrypoint": ["caddy", "run", "--config", "/entry.json"],
        "labels": {
            proxy.FILES_LABEL: proxy.FILES_VERSION,
            proxy.CONFIG_LABEL: str(proxy.CONFIG_VERSION),
        },
        # With an IPv6 address of its own, Caddy sees the IPv6 addresses of clients.
        "ports": [f"{address}:{port}:{port}" for port in PORTS for address in _ADDRESSES],
        "read_only": True,
        "environment": {"XDG_DATA_HOME": proxy.MEMORY_DIRECTORY, "GOGC": str(_HEAP_GROWTH_PERCENT)},
        "mem_limit": "1g",
        "memswap_limit": "1g",  # no swap, which would take keys to a disk
        "cpu_shares": _CPU_SHARES,
        "cap_drop": ["ALL"],
        "cap_add": ["NET_BIND_SERVICE"],
        "configs": [{"source": "caddy", "target": "/entry.json"}],
        "secrets": mounted,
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
    secrets = {name: _secret(file) for name, file in files.items()}
    text = json.dumps({**project, "secrets": secrets})
    return text.replace("$", "$$").encode()  # or Compose would take them for variables


def _secret(file: str | StoredFile) -> Json:
    if isinstance(file, StoredFile):
        return {"name": file.secret_name, "external": True}
    return {"file": file}


def _config(options: ProxyOptions, cluster_id: str, own_certificates: list[str]) -> Json:
    """Return Caddy's whole configuration; `own_certificates` are paths in its container."""
    # The leader reads the issuer from here and orders the certificates. Caddy only answers the
    # challenges: its own request for permission to order goes to /refuse.
    issuer = {"module": "acme", "ca": options.ca, "email": options.email}
    source = {"via": "http", "url": f"http://{_LOCAL}/key"}
    automation = {
        "policies": [{"issuers": [issuer], "get_certificate": [source]}],
        "on_demand": {"permission": {"module": "http", "endpoint": f"http://{_LOCAL}/refuse"}},
    }
    loaded = {"load_files": [{"certificate": path, "key": path} for path in own_certificates]}
    servers = {"local": _server(_LOCAL, _local_routes()), **_public_servers(options, cluster_id)}
    tls = {"automation": automation, "certificates": loaded, "disable_storage_clean": True}
    http = {"servers": servers, "shutdown_delay": "5s", "grace_period": "30s"}
    return {
        "admin": {"disabled": True, "config": {"persist": False}},
        "logging": logging_config(),
        "storage": {"module": "file_system", "root": f"{DIRECTORY}/storage"},
        "apps": {"tls": tls, "http": http},
    }


def _public_servers(options: ProxyOptions, cluster_id: str) -> Json:
    """Return the servers of ports 80 and 443."""
    balancers = [str(ipaddress.ip_network(network)) for network in options.behind]
    from_balancer = {"remote_ip": {"ranges": balancers}}
    drop_claims = route({"not": [from_balancer]}, request_headers(delete=_ADDRESS_HEADERS))
    first_routes = [
        route({}, UNLOGGED),
        *request_id_routes(),
        _close_at_shutdown(),
        drop_claims,
        _decline_h2c(),
        route({"path": [proxy.PROBE_PATH]}, response(_OK, cluster_id)),
        _node_check(),
    ]
    not_found = route({}, response(_NOT_FOUND, "no service has this name and path\n"))

    decrypted_by_balancer = {**from_balancer, "header": {"X-Forwarded-Proto": ["https"]}}
    http_routes = [
        *first_routes,
        route(decrypted_by_balancer, then(_serve_simple_domain())),
        _lower_case_host(),
        route(decrypted_by_balancer, then(_serve_domain())),
        _if_known("host", _redirect(_HOST)),
        not_found,
    ]
    https_routes = [
        *first_routes,
        _serve_simple_domain(),
        _lower_case_host(),
        _serve_domain(),
        not_found,
    ]

    settings = _server_settings(options, balancers)
    http = _server(":80", http_routes) | settings
    https: Json = _server(":443", https_routes) | settings | {"tls_connection_policies": [{}]}
    if balancers:
        wrapper = {"wrapper": "proxy_protocol", "allow": balancers, "fallback_policy": "skip"}
        http["listener_wrappers"] = [wrapper]
        https["listener_wrappers"] = [wrapper, {"wrapper": "tls"}]
    return {"http": http, "https": https}


def _close_at_shutdown() -> Json:
    """Return the route that tells clients to close their connections while Caddy shuts down."""
    is_shutting_down = {"vars": {"{http.shutting_down}": ["true"]}}
    return route(is_shutting_down, response_headers(set={"Connection": ["close"]}))


def _decline_h2c() -> Json:
    """Return the route that takes an offer to switch to HTTP/2 out of a request.

    A service that accepted it would get further requests through a tunnel, past all passwords.
    """
    is_h2c = matches("{http.request.header.Upgrade}", "h2c", "(?i)h2c")
    return route(_IS_UPGRADE, then(route(is_h2c, request_headers(delete=["Upgrade"]))))


def _node_check() -> Json:
    """Return the route that passes a load balancer's check to the stack-netd of this node.

    Anybody can ask, so stack-netd gets nothing of the request but its client's address and port.
    """
    client = "{http.request.remote.host}/{http.request.remote.port}"
    timeouts = ("dial_timeout", "response_header_timeout", "read_timeout")
    transport = {"protocol": "http", "keep_alive": {"enabled": False}, "compression": False}
    ask = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": f"{proxy.NODE_CHECK_HOST}:{proxy.NODE_CHECK_PORT}"}],
        "rewrite": {"method": "GET", "uri": f"/{client}?"},  # a GET drops the body
        "headers": {"request": {"delete": ["*"]}},
        "transport": transport | dict.fromkeys(timeouts, _NODE_CHECK_TIMEOUT),
    }
    unanswered = route({}, response(_BAD_GATEWAY, "this node's stack-netd does not answer\n"))
    handler = then(route({}, ask)) | {"errors": {"routes": [unanswered]}}
    return route({"path": [proxy.NODE_CHECK_PATH]}, handler)


def _lower_case_host() -> Json:
    """Return the route that sets the variable "host" to the request's host in lower case.

    Caddy offers only the single labels in lower case, so they are joined again. A host with empty
    labels or too many would turn into another name that way, so it gets no variable.
    """
    labels = (f"{{http.request.host.labels.{number}}}" for number in range(MAX_LABELS, -1, -1))
    is_whole = matches("{http.request.host}", "whole", rf"^([^.]+\.){{0,{MAX_LABELS}}}[^.]*$")
    return route(is_whole, {"handler": "vars", "host": ".".join(labels)})


def _server_settings(options: ProxyOptions, balancers: list[str]) -> Json:
    """Return what both public servers have in common; an older --image lacks some of the keys."""
    settings = {
        "trusted_proxies": {"source": "static", "ranges": balancers},
        "trusted_proxies_strict": 1,  # a balancer appends to what the client has claimed
        "expected_underscore_headers": [name for name in options.header if "_" in name],
        "expected_dot_headers": [name for name in options.header if "." in name],
        "max_header_bytes": _MAX_HEADER_BYTES,
        "errors": {"routes": [*request_id_routes(), *error_routes()]},
        **(_PAUSES if allows_pauses(options.image) else {}),
    }
    return {"logs": SERVER_LOGS, **{key: value for key, value in settings.items() if value}}


def _serve_simple_domain() -> Json:
    """Return the short way for a domain that has one plain route and no password."""
    is_harmless = matches("{http.request.host}", "simple", "^[a-z0-9][a-z0-9.-]*$")
    has_file = exists(f"/{proxy.SIMPLE_ROUTES}/{{http.request.host}}/=*")
    follow = then(route(matches(ROUTE, "to", f"={_TARGET}"), *forward(reuses=True)))
    return route(is_harmless, then(route(has_file, _KEEP_FILE, follow)))


def _serve_domain() -> Json:
    """Return the route that checks a domain's password, and follows its longest matching path.

    The route of /api/v1 is the file ``routes/DOMAIN/,api,v1=TARGET``. The request's path is split
    into its first parts, and the file names are tried from the longest path to the empty one.
    """
    # The optional groups are nested, so that a part counts only after those before it.
    parts = f"(?:/({PATH_PART})" * MAX_PATH_PARTS + ")?" * MAX_PATH_PARTS
    split_path = {"path_regexp": {"name": "path", "pattern": f"^{parts}(?:/|$)"}}
    groups = [f",{{http.regexp.path.{number}}}" for number in range(1, MAX_PATH_PARTS + 1)]
    paths = ["".join(groups[:length]) for length in range(MAX_PATH_PARTS, -1, -1)]
    has_route_file = exists(*(f"/routes/{_SITE}/{path}=*" for path in paths))
    find_route = route(split_path, then(route(has_route_file, _KEEP_FILE)))
    return _if_known("host", then(find_route, _password_check(), *_follow_route_file()))


def _follow_route_file() -> list[Json]:
    """Return the routes that act on the target after "=" in the name of the route's file.

    The target is ``ADDRESS:PORT`` with an optional protocol, "stopped", or a domain to redirect to.
    Options follow it, each after a "+".
    """

    def leads_to(target: str) -> Json:
        return matches(ROUTE, "to", rf"={target}(?:\+|$)")

    tls = {"server_name": _HOST, "insecure_skip_verify": True}  # the cluster has chosen the task
    return [
        _strip_prefix(),
        route(leads_to(_TARGET) | exists(f"/{proxy.REUSE_FILE}"), *forward(reuses=True)),
        route(leads_to(_TARGET), *forward()),
        route(leads_to(f"{_TARGET}grpc") | _IS_UPGRADE, *forward()),
        route(leads_to(f"{_TARGET}grpc"), *forward(versions=["h2c"])),
        route(leads_to(f"{_TARGET}https"), *forward(tls=tls)),
        route(leads_to("stopped"), stopped_response()),
        route(leads_to("([^+]+)"), _redirect("{http.regexp.to.1}")),
    ]


def _strip_prefix() -> Json:
    """Return the route that moves the route's path from the request's to X-Forwarded-Prefix."""
    header = "X-Forwarded-Prefix"
    prefix = f"{{http.request.header.{header}}}"
    cuts = (
        route(
            matches(prefix, "parts", f"^{parts}$"),
            {"handler": "rewrite", "path_regexp": [{"find": f"^{parts}"}]},
        )
        for parts in ("/[^/]+" * count for count in range(1, MAX_PATH_PARTS + 1))
    )
    # Caddy's own way to strip a prefix also merges slashes and resolves dots in the rest. So it is
    # only for a path without a rest, or with another spelling of the prefix, such as //api.
    is_literal = {"expression": f"{{http.request.uri}}.startsWith({prefix} + '/')"}
    ways = (
        route(is_literal, then(*cuts)),
        route({}, {"handler": "rewrite", "strip_path_prefix": prefix}),
    )
    return route(
        matches(ROUTE, "prefix", r"/(,[^=]+)=.*\+strip"),
        request_headers(set={header: ["{http.regexp.prefix.1}"]}),
        request_headers(replace={header: [{"search": ",", "replace": "/"}]}),
        then(*(way | {"group": "strip"} for way in ways)),  # only the first of a group applies
    )


def _password_check() -> Json:
    """Return the route that answers 401 for a protected domain, unless the login has a file.

    A public route needs no login. A service may read some paths differently than Caddy does, and
    so reach a protected path. Such a request is never public.
    """
    login = matches(
        f"{{http.request.header.{_LOGIN_HEADER}}}", "login", r"^(?i:basic) ([\w+=]{4,240})$"
    )
    is_known = exists(f"/passwords/{_SITE}/={{http.regexp.login.1}}")
    admit = {"handler": "vars", "admitted": "yes"}
    is_ambiguous = matches("{http.request.uri.path}", "ambiguous", AMBIGUOUS_PATH)
    has_encoded_slash = matches("{http.request.uri}", "slash", "^[^?]*%2[Ff]")
    is_public = {
        **matches(ROUTE, "public", r"\+public$"),
        "not": [is_ambiguous, has_encoded_slash],
    }
    ask = response(
        _UNAUTHORIZED,
        "This site needs a password.\n",
        {"WWW-Authenticate": 'Basic realm="site"'},
    )
    check = then(
        route({}, request_headers(set={_LOGIN_HEADER: ["{http.request.header.Authorization}"]})),
        route({}, request_headers(replace={_LOGIN_HEADER: [{"search": "/", "replace": "_"}]})),
        route(login, then(route(is_known, admit, request_headers(delete=["Authorization"])))),
        route({}, request_headers(delete=[_LOGIN_HEADER])),
        route(is_public, admit),
        route({"not": [{"vars": {"admitted": ["yes"]}}]}, ask),
    )
    return route(exists(f"/passwords/{_SITE}/"), check)


def _local_routes() -> list[Json]:
    """Return the routes from which Caddy itself gets certificates, and that of the health check."""

    def send(path: str) -> Json:
        rewrite = {"handler": "rewrite", "uri": path}
        return then(route({}, rewrite, {"handler": "file_server", "root": DIRECTORY}))

    server_name = "{http.request.uri.query.server_name}"
    is_nameless = {"path": ["/key"], **matches(server_name, "nameless", "^$")}
    return [
        _if_known(server_name, send(f"/keys/{_SITE}")),
        route(is_nameless, send(f"/{proxy.PLACEHOLDER_FILE}")),
        route({"path": ["/"], **exists("/written")}, response(_OK)),
        route({}, response(_NOT_FOUND)),
    ]


def _server(address: str, routes: list[Json]) -> Json:
    return {
        "listen": [address],
        "routes": routes,
        "protocols": ["h1", "h2"] if address == ":443" else ["h1"],
        "automatic_https": {"disable": True},
        "read_header_timeout": "1m",
    }


def _if_known(variable: str, handler: Json) -> Json:
    """Return a route that applies if `variable` holds a domain that has a directory of routes.

    A domain without one takes that of the wildcard that covers it. The domain becomes part of file
    paths as `_HOST` and `_SITE`, so the pattern admits only harmless names.
    """
    is_name = matches(variable, "name", r"^\.*([a-z0-9][a-z0-9-]*\.([a-z0-9.-]*[a-z0-9]))\.?$")
    wildcard = f"{proxy.WILDCARD_DIRECTORY}{{http.regexp.name.2}}"
    routes = then(
        route({}, {"handler": "vars", "site": wildcard}),
        route(exists(f"/routes/{_HOST}/"), {"handler": "vars", "site": _HOST}),
        route(exists(f"/routes/{_SITE}/"), handler),
    )
    return route(is_name, routes)


def _redirect(name: str) -> Json:
    return response(_PERMANENT_REDIRECT, "", {"Location": f"https://{name}{{http.request.uri}}"})
