"""Reads the `proxy_rules` of Caddy from its Caddyfile, and those of caddy-docker-proxy from labels.

A site is simple if it only passes all its requests on to one address.

This module matches text of Caddy and caddy-docker-proxy: their directives, labels and options.
"""

import itertools
import re
from collections.abc import Iterator, Sequence
from typing import Final

from stack.engine_api.extensions import HttpRoute
from stack.features.migrate.production.directives import Directive, parse_caddyfile
from stack.features.migrate.production.proxy_rules import Backend, OldProxy, Rule, forwarding

_CADDYFILE: Final = "/etc/caddy/Caddyfile"
_HARMLESS: Final = frozenset({"encode", "log"})
_UPSTREAMS: Final = r"\{\{ ?upstreams(?: (?P<scheme>https?))?(?: (?P<port>[0-9]+))? ?\}\}"


def rules_of(proxy: OldProxy) -> Iterator[Rule]:
    """Yield a rule for each site of a plain Caddy."""
    return _of_file(_option(proxy, "--config") or _CADDYFILE, proxy)


def rules_of_labels(proxy: OldProxy) -> Iterator[Rule]:
    """Yield a rule for each site of caddy-docker-proxy."""
    variable = proxy.program.environment.get("CADDY_DOCKER_CADDYFILE_PATH")
    if path := _option(proxy, "--caddyfile-path") or variable:
        yield from _of_file(path, proxy)
    for backend in proxy.backends:
        for label, addresses in backend.labels.items():
            if re.fullmatch(r"caddy(_\d+)?", label):
                block = list(_directives_in_labels(backend, f"{label}."))
                name = f"the label {label} of {backend.full_name}"
                yield from _of_site(name, addresses, block, [backend])


def _option(proxy: OldProxy, name: str) -> str:
    words = (part for word in proxy.program.command for part in word.split("=", 1))
    return dict(itertools.pairwise(words)).get(name, "")


def _of_file(path: str, proxy: OldProxy) -> Iterator[Rule]:
    text = proxy.files.read(path)
    if text is None or path.endswith(".json"):
        yield Rule("Caddy's configuration", lost=("no Caddyfile",), is_for_all_hosts=True)
        return
    sites = [one for one in parse_caddyfile(text) if one.name]  # the global options have no name
    if any(site.name == "import" for site in sites):
        yield Rule(f"Caddy's file {path}", lost=("the directive import",), is_for_all_hosts=True)
        return
    if sites and sites[0].block is None:  # a single site needs no braces
        sites = [sites[0]._replace(block=sites[1:])]
    for site in sites:
        name = f"Caddy's site {site.name.rstrip(',')}"
        addresses = " ".join((site.name, *site.arguments))
        yield from _of_site(name, addresses, site.block or [], proxy.backends)


def _directives_in_labels(backend: Backend, prefix: str) -> Iterator[Directive]:
    """Yield a directive for each label of a site; one within a block keeps its dotted name."""
    for label, value in backend.labels.items():
        if not label.startswith(prefix):
            continue
        name = re.sub(r"^\d+_|_\d+$", "", label.removeprefix(prefix))
        arguments = tuple(value.split())
        if own := re.fullmatch(_UPSTREAMS, " ".join(arguments)):
            port = f":{own['port']}" if own["port"] else ""
            arguments = (f"{own['scheme'] or 'http'}://{backend.service}{port}",)
        yield Directive(name, arguments)


def _of_site(
    name: str, addresses: str, block: Sequence[Directive], backends: Sequence[Backend]
) -> Iterator[Rule]:
    if not addresses or addresses.startswith("("):  # global options, or a snippet
        return
    words = addresses.lower().replace(",", " ").split()
    plain = [re.sub(r"^https?://|:(80|443)$", "", word) for word in words]
    hosts = tuple(dict.fromkeys(re.split("[:/]", word)[0] for word in plain))
    passing = [one for one in block if one.name == "reverse_proxy" and not one.block][:1]
    others = (one for one in block if one not in passing and not _is_harmless(one))
    # The keys below a directive may be the names of users.
    lost = [f"the directive {one.name.partition('.')[0]}" for one in others]
    if set(plain) != set(hosts):
        lost.append("an address with a port or path")
    has_variable = "{" in addresses
    rule = Rule(name, hosts, lost=tuple(dict.fromkeys(lost)), is_for_all_hosts=has_variable)
    if passing:
        rule = forwarding(rule, " ".join(passing[0].arguments), HttpRoute(name=""), backends)
    yield rule


def _is_harmless(directive: Directive) -> bool:
    is_plain_tls = directive.name == "tls" and not directive.block
    return is_plain_tls or directive.name.partition(".")[0] in _HARMLESS
