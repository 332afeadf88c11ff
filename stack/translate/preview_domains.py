"""Gives a preview domains of its own in place of those of ``x-stack.http``.

Without a parent domain, the preview shop-pr-17 serves example.com as shop-pr-17.example.com. A
domain that has the preview's name already, as from ``${COMPOSE_PROJECT_NAME}``, stays. With the
parent previews.example.net, the first domain becomes shop-pr-17.previews.example.net, and a further
one such as api.example.com becomes api-shop-pr-17.previews.example.net. So one wildcard in DNS, and
one wildcard certificate, cover all previews. `stack.translate.preview` describes the other changes.
"""

import hashlib
import re
from collections.abc import Iterator
from collections.abc import Mapping as AbstractMapping
from typing import Final

from stack.compose.http_routes import addresses_in
from stack.compose.tree import Mapping, Node, Scalar, Sequence
from stack.engine_api.proxy import WILDCARD
from stack.translate.preview import Changes

_ADDRESS: Final = r"(?is)(?:https?://)?(?P<domain>[^:/]*)(?P<rest>.*)"
_LONGEST_LABEL: Final = 63
_DIGEST_DIGITS: Final = 8

_REGISTERED_LABELS: Final = 2
"""The last labels of a domain, as in example.com, are never taken for a preview's name."""


def own_domains(root: Mapping, stack: str, parent: str) -> dict[str, str]:
    """Return the preview's domain for each domain of a project, except for wildcards."""
    routes = [one for entry in root.entries_at("services").values() for one in _routes(entry.value)]
    routes.sort(key=lambda route: bool(route.text_at("redirect")))  # the site gets the plain name
    addresses = (address for route in routes for address in addresses_in(route))
    domains = dict.fromkeys(map(_domain_of, addresses))
    name = stack.lower().replace("_", "-")
    found: dict[str, str] = {}
    for domain in domains:
        if not domain or domain.startswith(WILDCARD):
            continue
        if parent:
            found[domain] = _below_parent(domain, name, parent, found)
        elif _has_name(domain, name):
            found[domain] = domain
        else:
            found[domain] = f"{_label(name)}.{domain}"
    return found


def with_own_domains(
    root: Mapping, domains: AbstractMapping[str, str], changes: Changes
) -> Mapping:
    """Return a project whose routes and redirects have the new `domains`, and no wildcards."""

    def service(name: str, node: Mapping) -> Mapping:
        for variable in _variables_with_domains(node, domains):
            changes.add("a domain of the files, unchanged, in", f"{variable} of {name}")
        routes = _routes(node)
        if not routes:
            return node
        rewritten = (_route(route, domains, changes) for route in routes)
        kept = [route for route in rewritten if route is not None]
        is_list = isinstance(node.below("x-stack").get("http"), Sequence)
        http = kept if is_list or not kept else kept[0]
        return node.change_maps("x-stack", lambda keys: keys.with_values({"http": http}))

    return root.change_services(service)


def _routes(service: Node) -> tuple[Node, ...]:
    http = service.below("x-stack").get("http")
    if isinstance(http, Sequence):
        return http.items
    return () if http is None else (http,)


def _parts(address: str) -> tuple[str, str]:
    """Split an address into its domain, and its port and path."""
    found = re.fullmatch(_ADDRESS, address)
    assert found is not None
    return found["domain"].lower().removesuffix("."), found["rest"]


def _domain_of(address: str) -> str:
    domain, _ = _parts(address)
    return domain


def _has_name(domain: str, name: str) -> bool:
    """Whether a preview's name is a label of a subdomain, or a part of one between hyphens."""
    labels = domain.split(".")[:-_REGISTERED_LABELS]
    return any(f"-{name}-" in f"-{label}-" for label in labels)


def _below_parent(domain: str, name: str, parent: str, earlier: AbstractMapping[str, str]) -> str:
    """Return the shortest name for a domain that none of the `earlier` ones has got."""
    first_label, _, _ = domain.partition(".")
    labels = (name, f"{first_label}-{name}", f"{first_label}-{_digest(domain)}-{name}")
    candidates = [f"{_label(label)}.{parent}" for label in labels]
    return next((one for one in candidates if one not in earlier.values()), candidates[-1])


def _label(text: str) -> str:
    """Return a text that fits into a label of DNS; different texts stay different."""
    if len(text) <= _LONGEST_LABEL and not text.endswith("-"):
        return text
    return f"{text[: _LONGEST_LABEL - _DIGEST_DIGITS - 1]}-{_digest(text)}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:_DIGEST_DIGITS]


def _route(route: Node, domains: AbstractMapping[str, str], changes: Changes) -> Node | None:
    """Rewrite one item of ``http``; None if it has only wildcards. The loader reports mistakes."""
    addresses = []
    for address in addresses_in(route):
        domain, rest = _parts(address)
        if domain.startswith(WILDCARD):
            changes.add("no route for", domain)
            continue
        own = domains.get(domain, domain)
        if own != domain:
            changes.add("its own", f"{own} for {domain}")
        addresses.append(own + rest)
    if not addresses:
        return None
    if not isinstance(route, Mapping):
        return Scalar(", ".join(addresses), route.mark)
    values = {"name": ", ".join(addresses)}
    target, rest = _parts(route.text_at("redirect"))
    if target in domains:
        values["redirect"] = domains[target] + rest
    return route.with_values(values)


def _variables_with_domains(service: Mapping, domains: AbstractMapping[str, str]) -> Iterator[str]:
    """Yield the variables that name a replaced domain, which may lead a preview to production."""
    replaced = {domain for domain, own in domains.items() if own != domain}
    for variable, entry in service.entries_at("environment").items():
        words = re.findall(r"[a-z0-9@.-]+", entry.value.text.lower())  # with "@", mail is left out
        if not replaced.isdisjoint(words):
            yield variable
