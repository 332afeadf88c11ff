"""Writes the Caddyfile for the `domains` of a stack, as plain as its owner would write it.

The managers have checked domains, paths and the names of services, so those need no quotes.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from stack.engine_api import proxy
from stack.engine_api.extensions import HttpRoute
from stack.engine_api.host_paths import is_within
from stack.engine_api.well_known import IMAGE_LABEL
from stack.features.migrate.departure import domains
from stack.features.migrate.departure.domains import Target
from stack.features.migrate.departure.plan import StackPlan
from stack.features.proxy.rules import (
    AMBIGUOUS_PATH,
    LETS_ENCRYPT,
    LOCAL_CA,
    MAX_READING_PAUSE,
    MAX_SILENCE,
    ProxyOptions,
    allows_pauses,
)

Logins = Mapping[str, Mapping[str, str]]
"""By domain and user, the hash of a password."""

USER_NAME: Final = re.compile(r"(?!import$)[^`{}\\\x00-\x1f\x7f\ufffd]+")
"""The names that a Caddyfile can hold as they are."""

ACCOUNT_FILES: Final = {"key_id": "ca-key-id", "mac_key": "ca-mac-key"}
"""Among Caddy's secrets: the files with the two parts of the proxy's `--ca-account`."""


def caddyfile(plan: StackPlan, logins: Logins) -> str:
    """Return the file. A domain with a password and without `logins` admits nobody."""
    targets = domains.targets_of(plan)
    names = sorted({one.route.name for one in targets})
    parts = [[f"# The domains of {plan.stack}. Restart Caddy's container after a change."]]
    if domains.is_front(plan):
        parts.append(_block("", _global_options(plan)))
    parts.append(_block(f"({plan.stack}-visitors)", _visitors(domains.options_of(plan))))
    parts.append(_block(f"({plan.stack}-forwarding)", _FORWARDING))
    for name in names:
        own = [one for one in targets if one.route.name == name]
        addresses = f"{name}, http://{name}" if domains.options_of(plan).behind else name
        lines = [f"import {plan.stack}-visitors", *_tls(plan, name, names)]
        if any(one.route.password for one in own):
            lines += _password([one.route for one in own], logins.get(name, {}))
        parts.append(_block(addresses, [*lines, *_paths(plan, own)]))
    if domains.is_front(plan):
        comment = "# The domains of stacks that leave the cluster later."
        parts.append([comment, f"import {domains.GUESTS}/*/Caddyfile"])
    return "\n\n".join("\n".join(lines) for lines in parts) + "\n"


def lacks_certificate(plan: StackPlan, name: str) -> bool:
    """Whether a domain is a wildcard that needs a module for DNS, which Caddy's image lacks."""
    is_certified = domains.has_own_certificate(plan, name)
    is_local = domains.options_of(plan).ca == LOCAL_CA
    return name.startswith(proxy.WILDCARD) and not is_certified and not is_local


def _global_options(plan: StackPlan) -> Iterator[str]:
    options = domains.options_of(plan)
    secrets = domains.secrets_target(plan)
    yield "skip_install_trust"
    if options.email:
        yield f"email {_word(options.email)}"
    if options.ca == LOCAL_CA:
        yield "local_certs"
    elif options.ca != LETS_ENCRYPT:
        yield f"acme_ca {_word(options.ca)}"
    if options.ca_root:
        yield f"acme_ca_root {secrets}/{proxy.CA_ROOT}"
    if options.ca_account:
        files = (f"{key} {{file.{secrets}/{name}}}" for key, name in ACCOUNT_FILES.items())
        yield from _block("acme_eab", files)
    yield from _block("servers", _server_options(plan, options))


def _server_options(plan: StackPlan, options: ProxyOptions) -> Iterator[str]:
    yield "protocols h1 h2"
    caddy = domains.caddy_replica(plan)
    if allows_pauses(caddy.spec["Labels"].get(IMAGE_LABEL, caddy.container["Image"])):
        limits = [f"read_body_idle {MAX_SILENCE}", f"write_idle {MAX_READING_PAUSE}"]
        yield from _block("timeouts", limits)
    for mark, option in (("_", "expected_underscore_headers"), (".", "expected_dot_headers")):
        if names := [_word(name) for name in options.header if mark in name]:
            yield f"{option} {' '.join(names)}"
    if balancers := " ".join(options.behind):
        yield from (f"trusted_proxies static {balancers}", "trusted_proxies_strict")
        wrapper = _block("proxy_protocol", [f"allow {balancers}", "fallback_policy skip"])
        yield from _block("listener_wrappers", [*wrapper, "tls"])


def _visitors(options: ProxyOptions) -> Iterator[str]:
    """Yield the lines that keep a visitor from claiming another address, or using plain HTTP."""
    direct = ""
    if options.behind:
        from_balancer = f"remote_ip {' '.join(options.behind)}"
        decrypted = _block("not", [from_balancer, "header X-Forwarded-Proto https"])
        yield from _block("@insecure", ["protocol http", *decrypted])
        yield "redir @insecure https://{host}{uri} 308"
        yield f"@direct not {from_balancer}"
        direct = "@direct "
    yield f"request_header {direct}-Forwarded"
    yield f"request_header {direct}-X-Forwarded-*"


_FORWARDING: Final = (
    "header_up Host {hostport}",
    "header_up X-Real-IP {client_ip}",
    "# Servers such as uWSGI close kept connections without notice, which loses requests.",
    "transport http {",
    "\tkeepalive off",
    "\t{block}",
    "}",
)


def _tls(plan: StackPlan, name: str, names: Sequence[str]) -> list[str]:
    wildcard = proxy.WILDCARD + name.partition(".")[2]
    if domains.has_own_certificate(plan, name):
        return _block("tls", [f"load {domains.secrets_target(plan)}/{domains.CERTIFICATES}"])
    if lacks_certificate(plan, name):
        return ["tls internal # Browsers warn of this certificate: give Caddy a real one."]
    if wildcard in names and lacks_certificate(plan, wildcard):
        return ["tls force_automate # Otherwise it would get the wildcard's certificate."]
    return []


def _password(routes: Sequence[HttpRoute], hashes: Mapping[str, str]) -> Iterator[str]:
    private = [one.path for one in routes if not one.public]
    exceptions = []
    for public in (one.path for one in routes if one.public and one.path not in private):
        below = (one for one in private if one and is_within(one, public))
        conditions = [
            f"path_regexp {_pattern(public)}",
            *(f"not path_regexp {_pattern(one)}" for one in below),
            f"not vars_regexp {{http.request.uri.path}} `{AMBIGUOUS_PATH}`",
            "not vars_regexp {http.request.uri} ^[^?]*%2[Ff]",
        ]
        exceptions += _block("not", conditions)
    matcher = ""
    if exceptions:
        yield "# All but the public paths, in spellings that a service cannot mistake."
        yield from _block("@private", exceptions)
        matcher = " @private"
        yield "# A tunnel through a public path would lead past the password."
        yield from ("@tunnel header_regexp Upgrade (?i)h2c", "request_header @tunnel -Upgrade")
    users = (f"{_word(user)} {hashed}" for user, hashed in hashes.items())
    yield from _block(f"basic_auth{matcher}", users)
    yield f"request_header{matcher} -Authorization"


def _paths(plan: StackPlan, targets: Sequence[Target]) -> Iterator[str]:
    """Yield the routes of a domain with the longest path first, as Caddy takes the first match."""
    by_path = {one.route.path: one for one in reversed(targets)}
    root = by_path.pop("", None)
    rest = _handling(plan, root) if root else ["respond 404"]
    for path in sorted(by_path, key=lambda one: (-len(one), one)):
        yield f"@{path} path_regexp {_pattern(path)}"
        yield from _block(f"handle @{path}", _handling(plan, by_path[path]))
    yield from _block("handle", rest) if by_path else rest


def _handling(plan: StackPlan, target: Target) -> Iterator[str]:
    route = target.route
    if route.redirect:
        yield f"redir https://{route.redirect}{{uri}} 308"
        return
    address = f"{target.replica.full_name}:{route.port}"
    forwarding = f"import {plan.stack}-forwarding"
    if route.strip_prefix:  # Caddy's strip_prefix would also merge the slashes of the rest
        yield f"uri path_regexp {_pattern(route.path)} /"
        yield f"request_header X-Forwarded-Prefix {route.path}"
    if route.protocol == "grpc":
        yield "@websocket header_regexp Upgrade (?i)websocket"
        yield from _block(f"reverse_proxy @websocket {address}", [forwarding])
        yield from _block(f"reverse_proxy h2c://{address}", [forwarding])
    elif route.protocol == "https":
        transport = _block(forwarding, ["tls_insecure_skip_verify", "tls_server_name {host}"])
        yield from _block(f"reverse_proxy {address}", transport)
    else:
        yield from _block(f"reverse_proxy {address}", [forwarding])


def _pattern(path: str) -> str:
    """Match a path and all below it. Caddy's plain matcher of paths would ignore their case."""
    return "^" + path.replace(".", "[.]") + "(/|$)"


def _word(text: str) -> str:
    """Quote a user's text. Backquotes keep all but themselves, which only a URL may contain."""
    is_plain = re.fullmatch(r"\w[\w@.:/+*-]*", text, re.ASCII)
    return text if is_plain else f"`{text.replace('`', '%60')}`"


def _block(head: str, lines: Iterable[str]) -> list[str]:
    return [f"{head} {{".lstrip(), *(f"\t{line}" for line in lines), "}"]
