"""Makes the compose project of the reverse proxy: Caddy, with a fixed configuration.

Caddy closes kept connections whenever it loads a configuration. So this one has no domains: each
request looks its route up among files (`stack.engine_api.proxy`), and certificates are obtained on
demand for the domains that have a directory there.
"""

import ipaddress
import json
from typing import Any, Final, NamedTuple

from stack.engine_api.proxy import (
    DIRECTORY,
    LOCAL_ADDRESS,
    MAX_LABELS,
    MAX_PATH_PARTS,
    PATH_PART,
    PROBE_PATH,
)

Json = dict[str, Any]

IMAGE: Final = "caddy:2.11"
LETS_ENCRYPT: Final = "https://acme-v02.api.letsencrypt.org/directory"
LOCAL_CA: Final = "local"

_ADDRESSES: Final = ("0.0.0.0", "[::]")  # noqa: S104
_HOST: Final = "{http.regexp.name.1}"
_DOMAIN: Final = "{http.request.uri.query.domain}"
_START: Final = (
    f"for n in $$(seq 600); do [ -e {DIRECTORY}/routes ] && exec caddy run --config /entry.json; "
    "sleep 0.1; done; echo the leader has not sent names and certificates: "
    "this node must allow exec, and have the newest stackd; exit 1"
)


class ProxyOptions(NamedTuple):
    """The options of ``stack proxy up``; `ca_root` and `certificates` are paths."""

    image: str
    ca: str
    ca_root: str
    email: str
    certificates: tuple[str, ...]
    balancers: tuple[str, ...]
    constraints: tuple[str, ...]


def proxy_project(options: ProxyOptions, cluster_id: str) -> Json:
    """Return the content of the reverse proxy's compose file."""
    files = {f"own-{number}": path for number, path in enumerate(options.certificates)}
    config = json.dumps(_config(options, cluster_id, [f"/run/secrets/{name}" for name in files]))
    files |= {"ca-root": options.ca_root} if options.ca_root else {}
    replacing = {"order": "start-first", "failure_action": "rollback"}
    caddy = {
        "image": options.image,
        "entrypoint": ["sh", "-c", _START],
        # With an IPv6 address of its own it sees those of clients.
        "ports": [f"{at}:{port}:{port}" for port in (80, 443) for at in _ADDRESSES],
        "read_only": True,
        "tmpfs": [DIRECTORY],
        "environment": {"XDG_DATA_HOME": DIRECTORY, "XDG_CONFIG_HOME": DIRECTORY},
        "mem_limit": "1g",
        "memswap_limit": "1g",  # no swap, which would take keys to a disk
        "cap_drop": ["ALL"],
        "cap_add": ["NET_BIND_SERVICE"],
        "configs": [{"source": "caddy", "target": "/entry.json"}],
        "secrets": list(files),
        "healthcheck": {
            "test": ["CMD", "wget", "-qO-", f"http://{LOCAL_ADDRESS}/"],
            "interval": "2s",
            "retries": 10,
            "start_period": "70s",
        },
        "stop_grace_period": "40s",
        "deploy": {
            "placement": {"constraints": [_text(one) for one in options.constraints]},
            "update_config": replacing,
            "rollback_config": {"order": "start-first"},
        },
    }
    return {
        "services": {"caddy": caddy},
        "configs": {"caddy": {"content": _text(config)}},
        "secrets": {name: {"file": _text(path)} for name, path in files.items()},
    }


def _text(value: str) -> str:
    return value.replace("$", "$$")


def _config(options: ProxyOptions, cluster_id: str, own: list[str]) -> Json:
    issuer: Json = {"module": "acme", "ca": options.ca, "email": options.email}
    if options.ca_root:
        issuer["trusted_roots_pem_files"] = ["/run/secrets/ca-root"]
    is_local = options.ca == LOCAL_CA
    automation = {
        "policies": [
            {"on_demand": True, "issuers": [{"module": "internal"} if is_local else issuer]}
        ],
        "on_demand": {"permission": {"module": "http", "endpoint": f"http://{LOCAL_ADDRESS}/ask"}},
    }
    loaded = {"load_files": [{"certificate": path, "key": path} for path in own]}
    balancers = tuple(str(ipaddress.ip_network(one)) for one in options.balancers)
    servers = {"local": _server(LOCAL_ADDRESS, _local()), **_public(balancers, cluster_id)}
    apps = {
        "tls": {"automation": automation, "certificates": loaded},
        "http": {"servers": servers, "shutdown_delay": "5s", "grace_period": "30s"},
        "pki": {"certificate_authorities": {"local": {"install_trust": False}}},
    }
    return {
        "admin": {"disabled": True, "config": {"persist": False}},
        "storage": {"module": "file_system", "root": f"{DIRECTORY}/storage"},
        "apps": {name: app for name, app in apps.items() if is_local or name != "pki"},
    }


def _public(balancers: tuple[str, ...], cluster_id: str) -> Json:
    """Return the servers of ports 80 and 443."""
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
    plain = [
        closing,
        naming,
        _route({"path": [PROBE_PATH]}, _response(200, cluster_id)),
        *([_route(decrypted, _then(_named()))] if balancers else []),
        _if_known("host", _redirect(_HOST)),
        unknown,
    ]
    http, https = _server(":80", plain), _server(":443", [closing, naming, _named(), unknown])
    https["tls_connection_policies"] = [{}]
    if balancers:
        http["trusted_proxies"] = {"source": "static", "ranges": balancers}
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
    files = {"root": f"{DIRECTORY}/routes", "try_files": [f"/{_HOST}/{path}=*" for path in paths]}
    found = "{http.matchers.file.relative}"
    proxy = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": "{http.regexp.to.1}:{http.regexp.to.2}"}],
        # The cluster balances and drains connections, so each request has its own.
        "transport": {"protocol": "http", "keep_alive": {"enabled": False}, "compression": False},
        "load_balancing": {"try_duration": "5s"},
    }
    follow = _then(
        _route(_matches(found, "to", r"=([0-9.]+):([0-9]+)$"), proxy),
        _route(_matches(found, "to", r"=(.+)$"), _redirect("{http.regexp.to.1}")),
    )
    split = {"path_regexp": {"name": "path", "pattern": f"^{parts}(?:/|$)"}}
    return _if_known("host", _then(_route(split, _then(_route({"file": files}, follow)))))


def _local() -> list[Json]:
    """Return the routes for Caddy's own question about a name, the leader, and the health check."""
    tls = {"server_name": _DOMAIN, "insecure_skip_verify": True}
    visit = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": "127.0.0.1:443"}],
        "transport": {"protocol": "http", "tls": tls, "keep_alive": {"enabled": False}},
    }
    return [
        _route({"path": ["/ask"]}, _then(_if_known(_DOMAIN, _response(200)))),
        _route({"path": ["/visit"]}, visit),
        _route({"path": ["/"]}, _response(200)),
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
    has_directory = {"file": {"root": f"{DIRECTORY}/routes", "try_files": [f"/{_HOST}/"]}}
    return _route(is_name, _then(_route(has_directory, handler)))


def _matches(variable: str, name: str, pattern: str) -> Json:
    return {"vars_regexp": {variable: {"name": name, "pattern": pattern}}}


def _response(status: int, body: str = "") -> Json:
    return {"handler": "static_response", "status_code": status, "body": body}


def _redirect(name: str) -> Json:
    return {**_response(308), "headers": {"Location": [f"https://{name}{{http.request.uri}}"]}}
