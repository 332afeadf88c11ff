"""Validates the domains and paths of a service (``x-stack.http``) for the reverse proxy.

A domain has one spelling only, so that equal domains compare equal, and is safe as a file name.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.model.services.service import ServiceSpec
from cluster.model.units import MAX_PORT
from cluster.rules.extensions import PLACE
from cluster.rules.problem import Problem, shown
from stack.engine_api.extensions import HttpRoute
from stack.engine_api.proxy import (
    DOMAIN,
    MAX_LABELS,
    MAX_PATH_PARTS,
    PATH_PART,
    ROUTE_PATH,
    WILDCARD,
)

_MAX_ROUTES: Final = 100


def route_problems(routes: Sequence[HttpRoute], spec: ServiceSpec) -> Iterator[Problem]:
    """Yield what is wrong with the routes of a service, or with the service as their target."""
    if not routes:
        return
    if text := _why_unfit(spec, len(routes)):
        yield Problem(f"{PLACE}.http", text, "limit")
    earlier: set[str] = set()
    for number, route in enumerate(routes[:_MAX_ROUTES]):
        if text := _why_invalid(route, earlier) or _why_unusable(route, spec):
            yield Problem(f"{PLACE}.http[{number}]", text, "limit")
        earlier.add(route.address)


def _why_unfit(spec: ServiceSpec, count: int) -> str:
    if count > _MAX_ROUTES:
        return f"{count} domains and paths, the limit is {_MAX_ROUTES}"
    if spec.is_job:
        return "a job cannot have a domain: remove http"
    is_apart = any(one.target in {"host", "none"} for one in spec.task_template.networks)
    if is_apart or (spec.endpoint_spec and spec.endpoint_spec.mode == "dnsrr"):
        return "the proxy needs a virtual address: remove endpoint_mode dnsrr and network_mode"
    return ""


def _why_invalid(route: HttpRoute, earlier: set[str]) -> str:
    domain = route.name.removeprefix(WILDCARD)
    for name in (domain, route.redirect or domain):
        if not re.fullmatch(DOMAIN, name):
            return (
                f"{shown(name)} is not a domain like app.example.com: write 2 to {MAX_LABELS} "
                "parts of a-z, 0-9 and '-', up to 128 characters; other letters as xn--…; "
                "'*' only as in *.example.com, and not in a redirect's target"
            )
    if not re.fullmatch(ROUTE_PATH, route.path):
        return f"{shown(route.path)} is not a path of up to {MAX_PATH_PARTS} parts like {PATH_PART}"
    if route.redirect and (route.port or route.redirect == route.name):
        return "a redirect leads to another domain, and has no port"
    if not route.redirect and not 0 < route.port <= MAX_PORT:
        return f"port {route.port} is not from 1 to 65535"
    return f"{route.address} is there twice: remove one" if route.address in earlier else ""


def _why_unusable(route: HttpRoute, spec: ServiceSpec) -> str:
    if route.protocol not in {"", "grpc", "https"}:
        return f"protocol {shown(route.protocol)} is not http, https or grpc"
    if route.password and route.path:
        return f"a password protects the whole domain: set it for {route.name} without a path"
    if route.public and not route.path:
        return "public exempts a path from its domain's password: write DOMAIN/PATH, or remove it"
    if route.public and route.redirect:  # the name of the route's file could get too long
        return "public needs a service to reach and no redirect: remove one of the two"
    if route.strip_prefix and (route.redirect or not route.path):
        return "strip_prefix needs a path and no redirect: write DOMAIN/PATH, or remove it"
    secrets = (one.file.name for one in spec.task_template.container.secrets if one.file)
    if route.password and route.password not in secrets:  # the value may be the password itself
        return "password is the name of a secret: list that under the service's secrets too"
    return ""
