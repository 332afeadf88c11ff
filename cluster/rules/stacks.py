"""Applies all rules to the requests that create a stack's objects; `stack` calls this module.

It adds the conflicts between these objects. Managers find those in their state, among the objects
of all stacks (`cluster.allocator`, `cluster.store.transaction`).
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple
lazy import ipaddress  # few stacks name a subnet

import msgspec

from cluster.model.networks.network import NetworkSpec
from cluster.model.services.service import ServiceSpec
from cluster.rules.networks import network_problems
from cluster.rules.problem import Problem
from cluster.rules.services import service_problems, subnet_problems
from cluster.rules.value_checks import readable, value_problems
from stack.engine_api.extensions import EVERY_ADDRESS
from stack.engine_api.port_limits import Membership, port_limit, port_policy

# Many stacks have no secrets or configs.
lazy from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
lazy from cluster.rules.secrets_configs import secret_or_config_problems

Json = Mapping[str, Any]
Found = Iterator[tuple[str, int, Problem]]
"""Triples of an object's kind, its index among the requests of that kind, and a problem."""

_MAX_PROBLEMS_PER_OBJECT: Final = 100
"""The limit is needed because a range of ports may have a problem for each port."""


def stack_problems(requests: Mapping[str, Iterable[Json]], present: Iterable[Json] = ()) -> Found:
    """Yield the problems of the requests for each kind: network, secret, config and service.

    `present` are the specs of the stack's services in the cluster.
    """
    former = {spec["Name"]: spec for spec in present}
    misnamed: set[str] = set()  # not reported again for each service that uses them
    networks: dict[int, NetworkSpec] = {}
    services: dict[int, ServiceSpec] = {}
    for kind, trees in requests.items():
        names = set()
        for number, tree in enumerate(trees):
            try:
                spec = msgspec.convert(tree, _spec_type(kind))
            except msgspec.ValidationError as error:
                place, _, text = readable(str(error)).partition(": ")
                yield kind, number, Problem(place, text)
                continue
            for problems in (value_problems(spec), _problems(spec, former.get(spec.name))):
                for _, problem in zip(range(_MAX_PROBLEMS_PER_OBJECT), problems, strict=False):
                    if problem.place == "Name":
                        misnamed.add(spec.name)
                    if problem.bad_name not in misnamed:
                        yield kind, number, problem
            if spec.name.lower() in names:
                text = f"another {kind} is called {spec.name}, regardless of case: rename one"
                yield kind, number, Problem("Name", text, "taken")
            names.add(spec.name.lower())
            if isinstance(spec, NetworkSpec):
                networks[number] = spec
            elif isinstance(spec, ServiceSpec):
                services[number] = spec
    by_name = {spec.name: spec for spec in networks.values()}
    yield from _of_ports({n: one for n, one in services.items() if not _may_close(one, by_name)})
    if any(spec.ipam for spec in networks.values()):
        yield from _of_subnets(4, networks, services)
        with_ipv6 = {number: one for number, one in networks.items() if one.enable_ipv6}
        yield from _of_subnets(6, with_ipv6, services)


def _spec_type(kind: str) -> Any:
    if kind in {"network", "service"}:
        return NetworkSpec if kind == "network" else ServiceSpec
    return SecretSpec if kind == "secret" else ConfigSpec


def _problems(spec: Any, former: Json | None) -> Iterator[Problem]:
    if isinstance(spec, NetworkSpec):
        return network_problems(spec)
    if isinstance(spec, ServiceSpec):
        return service_problems(spec, msgspec.convert(former, ServiceSpec) if former else None)
    return secret_or_config_problems(spec)


def _may_close(spec: ServiceSpec, networks: Mapping[str, NetworkSpec]) -> bool:
    """Whether the stack's networks may close ports of a service, so that managers must judge it."""
    joined = (networks.get(one.target, NetworkSpec()) for one in spec.task_template.networks)
    memberships = [
        Membership(
            one.name, port_policy(one.options, is_internal=one.internal), has_ipv6=one.enable_ipv6
        )
        for one in joined
    ]
    limit = port_limit(memberships)
    return limit is not None and limit.open_versions != EVERY_ADDRESS


def _of_ports(services: Mapping[int, ServiceSpec]) -> Found:
    """Check that a port in mode ingress belongs to one service."""
    owners: dict[tuple[int, str | None], tuple[str, bool]] = {}
    for number, spec in services.items():
        for index, port in enumerate(spec.ports):
            is_on_all = port.publish_mode != "host"
            key = (port.published_port, port.protocol)
            owner, owner_is_on_all = owners.setdefault(key, (spec.name, is_on_all))
            must_meet = is_on_all or owner_is_on_all  # two in mode host can be on different nodes
            if port.published_port and owner != spec.name and must_meet:
                text = f"port '{port.published_port}' is already in use by service '{owner}'"
                place = f"EndpointSpec.Ports[{index}].PublishedPort"
                yield "service", number, Problem(place, f"{text}: publish another one")


class _GivenSubnet(NamedTuple):
    """A subnet, with the index of its network in the stack and its index in ``IPAM.Config``."""

    subnet: Any  # of `ipaddress`, which is imported late
    network_number: int
    config_number: int


def _of_subnets(
    version: int, networks: Mapping[int, NetworkSpec], services: Mapping[int, ServiceSpec]
) -> Found:
    """Check that subnets do not overlap, and that fixed addresses are in them."""
    parse = ipaddress.IPv4Network if version == 4 else ipaddress.IPv6Network
    given = []
    for number, network in networks.items():
        for index, config in enumerate(network.ipam.config if network.ipam else ()):
            try:
                given.append(_GivenSubnet(parse(config.subnet, strict=False), number, index))
            except ValueError:  # of the other version, or reported already
                continue
            break
    widest = None
    for current in sorted(given):  # a subnet comes directly before those that lie within it
        if widest is None or not widest.subnet.overlaps(current.subnet):
            widest = current
            continue
        first, second = sorted((widest, current), key=lambda one: one.network_number)
        owner = networks[first.network_number].name
        text = f"subnet {second.subnet} overlaps {first.subnet} of network {owner}: choose another"
        place = f"IPAM.Config[{second.config_number}].Subnet"
        yield "network", second.network_number, Problem(place, text)
    subnets = {networks[one.network_number].name: str(one.subnet) for one in given}
    for number, spec in services.items():
        for problem in subnet_problems(spec, subnets):
            yield "service", number, problem
