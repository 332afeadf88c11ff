"""Reads the `proxy_rules` of a plain nginx from its configuration.

A location is simple if it only passes requests on. Any directive that is not known to be harmless
counts as lost, in the location or around it.

This module matches text of nginx: the names of its directives, variables and files.
"""

import fnmatch
import itertools
import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from stack.engine_api.extensions import HttpRoute
from stack.features.migrate.production.directives import Directive, parse_nginx
from stack.features.migrate.production.proxy_rules import OldProxy, ProxyFiles, Rule, forwarding

_MAIN_FILE: Final = "/etc/nginx/nginx.conf"
_MAX_INCLUDE_DEPTH: Final = 10
_HARMLESS: Final = re.compile(
    r"listen|server_names?\w*|server_tokens|http2|ssl_(?!verify_client)\w+|\w+_log|log_format"
    r"|client_\w+_size|\w+_timeout|proxy_(busy_|request_)?buffer\w*"
    r"|proxy_http_version|proxy_redirect"
    r"|proxy_cache_bypass|gzip\w*|sendfile|tcp_\w+|types\w*|default_type|resolver|map|upstream"
)
_USUAL_HEADER: Final = re.compile(
    r"(host|x-forwarded-host) \$(http_)?host"
    r"|(x-real-ip|x-forwarded-(for|proto|port)|upgrade|connection) .*"
)
_TO_HTTPS: Final = re.compile(r"30[1278] https://\$(host|server_name|http_host)\$request_uri")
_NO_SITE: Final = frozenset({"444", "404"})
_CHALLENGES: Final = "well-known/acme-challenge"


def rules_of(proxy: OldProxy) -> Iterator[Rule]:
    """Yield a rule for each location, and for each server that does something else."""
    main = dict(itertools.pairwise(proxy.program.command)).get("-c", _MAIN_FILE)
    top = [Directive("include", (main,))]
    directives = list(_with_includes(top, proxy.files, posixpath.dirname(main), depth=0))
    if _named(directives, "stream"):
        yield Rule("nginx's block stream", lost=("another protocol than HTTP",))
    for http in (one.block or [] for one in _named(directives, "http")):
        if lost := lost_directives(one for one in http if one.name != "server"):
            yield Rule("nginx's block http", lost=lost, is_for_all_hosts=True)
        for server in _named(http, "server"):
            yield from _of_server(server.block or [], http, proxy)


def lost_directives(directives: Iterable[Directive]) -> tuple[str, ...]:
    """Name the directives whose effect the built-in proxy does not have."""
    lost = (f"the directive {one.name}" for one in directives if not _is_harmless(one))
    return tuple(dict.fromkeys(lost))


def _is_harmless(directive: Directive) -> bool:
    arguments = " ".join(directive.arguments).lower()
    match directive.name:
        case "proxy_set_header":
            return bool(_USUAL_HEADER.fullmatch(arguments))
        case "return":
            return bool(_TO_HTTPS.fullmatch(arguments))
        case "location":
            return _CHALLENGES in arguments
        case "if":
            return not lost_directives(directive.block or ())
        case name:
            return bool(_HARMLESS.fullmatch(name))


def _of_server(
    server: Sequence[Directive], http: Sequence[Directive], proxy: OldProxy
) -> Iterator[Rule]:
    names = [name.lower() for one in _named(server, "server_name") for name in one.arguments]
    hosts = tuple(name for name in names if name not in {"", "_", "localhost"})
    name = "nginx's server" if hosts else "nginx's default server"
    locations = [one for one in _named(server, "location") if not _is_harmless(one)]
    around = [one for one in server if one.name != "location"]
    if not locations:  # such a server may turn away the requests that no other one takes
        around = [one for one in around if _NO_SITE.isdisjoint(one.arguments)]
    lost = lost_directives(around)
    listened = [one.arguments[0].rpartition(":")[2] for one in _named(server, "listen")] or ["80"]
    if set(listened).isdisjoint(map(str, proxy.web_ports)):
        lost += ("another port than the public 80 or 443",)
    rules = [
        _of_location(Rule(name, hosts, lost=lost), location, http, proxy)
        for location in locations
        if not _only_redirects(location)
    ]
    if lost and not rules:
        rules = [Rule(name, hosts, lost=lost)]
    is_of_image = names == ["localhost"] and not any(rule.backend for rule in rules)
    yield from (rule._replace(ends_with_proxy=is_of_image) for rule in rules)


def _only_redirects(location: Directive) -> bool:
    block = location.block or ()
    return bool(_named(block, "return")) and not lost_directives(block)


def _of_location(
    rule: Rule, location: Directive, http: Sequence[Directive], proxy: OldProxy
) -> Rule:
    block = location.block or []
    *modifiers, path = location.arguments
    rule = rule._replace(name=f"the location {path} of {rule.name}")
    lost = [*rule.lost, *lost_directives(one for one in block if one.name != "proxy_pass")]
    if modifiers not in ([], ["^~"]):
        lost.append("a location that is no prefix")
    targets = [one.arguments[0] for one in _named(block, "proxy_pass")]
    target = re.fullmatch(r"(?P<scheme>\w+://)(?P<address>[^/]+)(?P<path>.*)", "".join(targets))
    if target is None:
        return rule._replace(lost=tuple(lost))
    if target["path"] not in {"", "/", path}:
        lost.append("a target with another path")
    prefix = path.rstrip("/")
    route = HttpRoute(name="", path=prefix, strip_prefix=bool(prefix) and target["path"] == "/")
    upstream = target["scheme"] + _server_of(target["address"], http)
    return forwarding(rule._replace(lost=tuple(lost)), upstream, route, proxy.backends)


def _server_of(address: str, http: Sequence[Directive]) -> str:
    """Replace the name of an upstream block by its servers."""
    for upstream in _named(http, "upstream"):
        if upstream.arguments == (address,):
            return " ".join(one.arguments[0] for one in _named(upstream.block or (), "server"))
    return address


def _with_includes(
    directives: Iterable[Directive], files: ProxyFiles, directory: str, *, depth: int
) -> Iterator[Directive]:
    """Put the included files in place. An include that cannot be read stays, and counts as lost."""
    for directive in directives:
        if directive.block is not None:
            block = _with_includes(directive.block, files, directory, depth=depth)
            yield directive._replace(block=list(block))
        elif directive.name != "include" or depth > _MAX_INCLUDE_DEPTH:
            yield directive
        else:
            for path in _matching(posixpath.join(directory, *directive.arguments), files):
                text = files.read(path)
                if text is None:
                    yield directive
                else:
                    yield from _with_includes(parse_nginx(text), files, directory, depth=depth + 1)


def _matching(pattern: str, files: ProxyFiles) -> list[str]:
    plain, *wild = re.split(r"[*?\[]", pattern)
    if not wild:
        return [pattern]
    paths = fnmatch.filter(files.below(posixpath.dirname(plain)), pattern)
    return sorted(path for path in paths if path.count("/") == pattern.count("/"))


def _named(directives: Iterable[Directive], name: str) -> list[Directive]:
    return [directive for directive in directives if directive.name == name]
