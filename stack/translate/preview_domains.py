"""Gives a preview domains of its own in place of those of ``x-stack.http``.

Without a parent domain, the preview shop-pr-17 serves example.com as shop-pr-17.example.com. A
domain that the files make of the stack's name, with ``${COMPOSE_PROJECT_NAME}``, stays. With the
parent previews.example.net, the first domain becomes shop-pr-17.previews.example.net, and a further
one such as api.example.com becomes api-shop-pr-17.previews.example.net. So one wildcard in DNS, and
one wildcard certificate, cover all previews. `stack.translate.preview` describes the other changes.
"""

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator
from collections.abc import Mapping as AbstractMapping
from typing import Final

from stack.compose.http_routes import addresses_in
from stack.compose.tree import Mapping, Node, Scalar, Sequence
from stack.engine_api.proxy import WILDCARD
from stack.translate.preview import Changes
from stack.translate.preview_obstacles import Obstacle

_ADDRESS: Final = r"(?is)(?:https?://)?(?P<domain>[^:/]*)(?P<rest>.*)"
_LONGEST_LABEL: Final = 63
_DIGEST_DIGITS: Final = 8


def domains_of(root: Mapping) -> list[str]:
    """Return a project's domains without wildcards; those that only redirect come last."""
    routes = [one for entry in root.entries_at("services").values() for one in _routes(entry.value)]
    routes.sort(key=lambda route: bool(route.text_at("redirect")))
    addresses = (address for route in routes for address in addresses_in(route))
    domains = dict.fromkeys(map(_domain_of, addresses))
    return [domain for domain in domains if domain and not domain.startswith(WILDCARD)]


def wildcards_of(root: Mapping) -> set[str]:
    """Return a project's domains that begin with a star."""
    domains = (_domain_of(address) for _, _, address in _addresses(root))
    return {domain for domain in domains if domain.startswith(WILDCARD)}


def covered_domains(root: Mapping, wildcards: Collection[str]) -> Iterator[Obstacle]:
    """Yield an obstacle for each route of a preview that one of production's `wildcards` covers."""
    for service, route, address in _addresses(root):
        domain = _domain_of(address)
        _, _, parent = domain.partition(".")
        if WILDCARD + parent in wildcards:
            yield Obstacle(
                route.mark,
                f"services.{service}.x-stack.http",
                f"{domain} with the route for {WILDCARD}{parent}",
                "pass --preview-domain with a domain that the files do not use",
                is_in_a_file=False,
            )


def own_domains(
    domains: Iterable[str], fixed: Collection[str], stack: str, parent: str
) -> dict[str, str]:
    """Return the preview's domain for each of `domains`.

    The files have the `fixed` ones under any name of the stack. The preview gets none of these,
    even if its name is "api" and they include example.com and api.example.com.
    """
    name = stack.lower().replace("_", "-")
    found: dict[str, str] = {}
    for domain in domains:
        candidates = [f"{_label(name)}.{domain}"]
        if parent:
            first_label, _, _ = domain.partition(".")
            candidates = [f"{_label(one)}.{parent}" for one in (name, f"{first_label}-{name}")]
        if not parent or domain.endswith(f".{parent}"):
            candidates.insert(0, domain)
        free = (one for one in candidates if one not in fixed and one not in found.values())
        unique = _label(f"{_digest(domain)}-{name}")
        found[domain] = next(free, f"{unique}.{parent or domain}")
    return found


def with_own_domains(
    root: Mapping, domains: AbstractMapping[str, str], changes: Changes
) -> Mapping:
    """Return a project whose routes and redirects have the new `domains`, and no wildcards."""

    def service(name: str, node: Mapping) -> Mapping:
        for container in (node, *node.items_at("pre_start")):
            for variable in _variables_with_domains(container.below("environment"), domains):
                changes.add("a domain of the files, unchanged, in", f"{variable} of {name}")
        for argument in _variables_with_domains(node.below("build").below("args"), domains):
            change = "a domain of the files, unchanged, in the build argument"
            changes.add(change, f"{argument} of {name}")
        routes = _routes(node)
        if not routes:
            return node
        rewritten = (_route(route, domains, changes) for route in routes)
        kept = [route for route in rewritten if route is not None]
        is_list = isinstance(node.below("x-stack").get("http"), Sequence)
        http = kept if is_list or not kept else kept[0]
        return node.change_maps("x-stack", lambda keys: keys.with_values({"http": http}))

    return root.change_services(service)


def _addresses(root: Mapping) -> Iterator[tuple[str, Node, str]]:
    """Yield the service's name, the route and the address for each address of a project."""
    for name, entry in root.entries_at("services").items():
        for route in _routes(entry.value):
            for address in addresses_in(route):
                yield name, route, address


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


def _variables_with_domains(values: Mapping, domains: AbstractMapping[str, str]) -> Iterator[str]:
    """Yield the variables that name a replaced domain, which may lead a preview to production."""
    replaced = {domain for domain, own in domains.items() if own != domain}
    for variable, entry in values.entries.items():
        words = re.findall(r"[a-z0-9@.-]+", entry.value.text.lower())  # with "@", mail is left out
        if not replaced.isdisjoint(words):
            yield variable
