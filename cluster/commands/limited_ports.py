"""Limits the published ports of a service as its networks say, and closes those of a database.

`stack.engine_api.port_limits` has the limits of networks. `stack.engine_api.database_ports` finds a
database's *undecided* ports, which only the cluster may reach.

A spec has two forms. Clients send and read it *as written*. It is stored *limited*: without the
ports that its networks close, and with addresses and allowed sources for the others, so that no
other part of the cluster needs to know of limits. A label of the stored form keeps the written
ports.

A spec that was stored without its limit stays so until it is deployed again. Clients read it with
`UNLIMITED_PORTS_LABEL`. So it differs from its compose file, and every client deploys it. A command
that only edits the service, such as a restart, sends the label back, and the ports stay open. The
guard refuses a deployment that would close a database's port in this way (`guard.opened_ports`).
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.allocator.service_networks import named_networks
from cluster.locality.databases import is_database_service
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import ServiceSpec, TaskExtensions, numbers_of, task_extensions
from cluster.model.stack import stack_of
from cluster.rules.extensions import decode_extensions
from cluster.store.state import ClusterState
from stack.engine_api.database_ports import PortNumbers, Program, undecided_ports
from stack.engine_api.extensions import (
    CLUSTER_SOURCE,
    LOOPBACK_ONLY,
    PortExtensions,
    label_text,
    port_settings_of,
)
from stack.engine_api.port_limits import (
    Membership,
    PortLimit,
    declared_policies,
    port_limit,
    port_policy,
)
from stack.engine_api.well_known import (
    EXTENSION_LABEL,
    PUBLIC_PORTS_LABEL,
    UNLIMITED_PORTS_LABEL,
    WRITTEN_PORTS_LABEL,
)
from stack.engine_api.wording import name_some

_MAX_NAMED: Final = 3


class _Ports(msgspec.Struct, frozen=True, omit_defaults=True):
    """The ports of a spec and their settings; `WRITTEN_PORTS_LABEL` has them as JSON."""

    ports: tuple[PortConfig, ...]
    settings: tuple[PortExtensions, ...] = ()


def limited(state: ClusterState, spec: ServiceSpec, former: ServiceSpec | None) -> ServiceSpec:
    """Return the stored form of a valid spec that a client has sent; it names networks by ID.

    `former` is the stored spec that it replaces, if there is one.

    Raises:
        InvalidArgument: the addresses of its ports do not fit into the extension label.
    """
    is_edit = UNLIMITED_PORTS_LABEL in spec.labels
    spec = replace(spec, labels=_without_own_labels(spec.labels))
    if is_edit and former is not None and _has_same_ports_and_networks(spec, former):
        return spec
    left_open = open_database_ports(state, former) if is_edit and former is not None else set()
    return _stored_form(state, spec, left_open)


def limited_again(
    state: ClusterState, stored: ServiceSpec, present: ServiceSpec | None
) -> ServiceSpec:
    """Return a spec that was stored earlier with the limit of its present networks.

    An undecided port that was open stays open, unless the `present` spec closes it to outsiders.
    """
    settings = port_settings_of(present.labels) if present else ()
    closed = {numbers_of(one) for one in settings if _admits_no_outsider(one)}
    left_open = [port for port in open_database_ports(state, stored) if port not in closed]
    spec = as_written(stored)
    return _stored_form(state, replace(spec, labels=_without_own_labels(spec.labels)), left_open)


def as_written(stored: ServiceSpec) -> ServiceSpec:
    """Return a stored spec with the ports that its client has sent."""
    if WRITTEN_PORTS_LABEL not in stored.labels:
        return stored
    spec = replace(stored, labels=_without_own_labels(stored.labels))
    try:
        written = msgspec.json.decode(stored.labels[WRITTEN_PORTS_LABEL], type=_Ports)
    except msgspec.DecodeError, RecursionError:  # a user's label in a spec that predates ours
        return spec
    return _with_ports(spec, written)


def as_shown(state: ClusterState, stored: ServiceSpec) -> ServiceSpec:
    """Return a stored spec as clients read it; sending that back changes nothing."""
    if WRITTEN_PORTS_LABEL in stored.labels:
        is_unlimited = bool(open_database_ports(state, stored))
    else:
        is_unlimited = _limited_ports(state, stored) is not None
    spec = as_written(stored)
    if not is_unlimited:
        return spec
    text = "the next deployment limits the published ports"
    return replace(spec, labels={**spec.labels, UNLIMITED_PORTS_LABEL: text})


def open_database_ports(state: ClusterState, stored: ServiceSpec) -> set[PortNumbers]:
    """Return the undecided ports of a stored spec that everybody reaches nevertheless."""
    return set(_undecided(state, as_written(stored))) - closed_database_ports(state, stored)


def closed_database_ports(state: ClusterState, stored: ServiceSpec) -> set[PortNumbers]:
    """Return the undecided ports of a stored spec that are closed to outsiders."""
    if WRITTEN_PORTS_LABEL not in stored.labels:
        return set()
    settings = port_settings_of(stored.labels)
    closed = {numbers_of(one) for one in settings if _admits_no_outsider(one)}
    return {port for port in _undecided(state, as_written(stored)) if port in closed}


def program_of(state: ClusterState, spec: ServiceSpec) -> Program:
    """Return what a service runs, as `stack.engine_api.database_ports` needs to know it."""
    container = spec.task_template.container
    command = (*container.command, *container.args)
    return Program(container.image, command, container.env, is_database_service(state, spec))


def limit_warnings(
    state: ClusterState, stored: ServiceSpec, former: ServiceSpec | None
) -> Iterator[str]:
    """Name the ports that a change leaves closed, or takes from addresses that they had."""
    known = closed_database_ports(state, former) if former else set()
    if of_database := sorted(closed_database_ports(state, stored) - known):
        first = of_database[0]
        names = name_some(dict.fromkeys(port.name for port in of_database), _MAX_NAMED)
        yield (
            f"service {stored.name}: database port {names} is closed to the internet; reach it with"
            f" `stack port-forward {stored.name} {first.target}`, or {how_to_open(first)}"
        )
    yield from _network_warnings(state, stored, former)


def how_to_open(port: PortNumbers) -> str:
    """Return the advice that opens a port to everybody, for each kind of client."""
    protocol = "" if port.protocol == "tcp" else f"/{port.protocol}"
    return (
        f'open it to everybody as "0.0.0.0:{port.published or ""}:{port.target}{protocol}" (with'
        f" Docker's client, by the service's label {PUBLIC_PORTS_LABEL}={port.name})"
    )


def _network_warnings(
    state: ClusterState, stored: ServiceSpec, former: ServiceSpec | None
) -> Iterator[str]:
    limit = _limit_of(state, stored) if WRITTEN_PORTS_LABEL in stored.labels else None
    if limit is None:
        return
    closed = _closed_ports(stored)
    if closed - (_closed_ports(former) if former else set()):
        names = [f"{published or target}/{protocol}" for target, published, protocol in closed]
        yield (
            f"service {stored.name} does not publish {name_some(sorted(names), _MAX_NAMED)}, as"
            f" under Compose: {limit.reason}"
        )
    elif former is not None and former.ports and WRITTEN_PORTS_LABEL not in former.labels:
        yield (
            f"service {stored.name} now publishes its ports on fewer addresses, as under Compose:"
            f" {limit.reason}"
        )


def _without_own_labels(labels: Mapping[str, str]) -> dict[str, str]:
    own = (WRITTEN_PORTS_LABEL, UNLIMITED_PORTS_LABEL)
    return {name: value for name, value in labels.items() if name not in own}


def _has_same_ports_and_networks(spec: ServiceSpec, former: ServiceSpec) -> bool:
    targets = {one.target for one in spec.task_template.networks}
    former_targets = {one.target for one in former.task_template.networks}
    return _ports_of(spec) == _ports_of(former) and targets == former_targets


def _ports_of(spec: ServiceSpec) -> _Ports:
    return _Ports(spec.ports, port_settings_of(spec.labels))


def _stored_form(
    state: ClusterState, spec: ServiceSpec, left_open: Collection[PortNumbers]
) -> ServiceSpec:
    ports = _limited_ports(state, spec, left_open)
    if ports is None:
        return spec
    written = msgspec.json.encode(_ports_of(spec)).decode()
    return _with_ports(replace(spec, labels={**spec.labels, WRITTEN_PORTS_LABEL: written}), ports)


def _limited_ports(
    state: ClusterState, spec: ServiceSpec, left_open: Collection[PortNumbers] = ()
) -> _Ports | None:
    """Return what the limits leave of a written spec's ports, None if they change nothing.

    The undecided ports in `left_open` get only the limit of the networks.
    """
    limit = _limit_of(state, spec) if spec.ports else None
    to_close = set(_undecided(state, spec)).difference(left_open)
    if limit is None and not to_close:
        return None
    written = {numbers_of(one): one for one in port_settings_of(spec.labels)}
    settings = dict(written)
    ports = []
    for port in spec.ports:
        numbers = numbers_of(port)
        own = written.get(numbers) or PortExtensions(
            target=port.target_port, published=port.published_port, protocol=port.protocol or "tcp"
        )
        addresses = limit.addresses(own.addresses) if limit else own.addresses
        if addresses is None:
            settings.pop(numbers, None)
            continue
        ports.append(port)
        if numbers in to_close:
            settings[numbers] = _closed_to_outsiders(port, own, addresses)
        elif own.allow:
            settings[numbers] = replace(own, allow_at=addresses)
        elif addresses:
            settings[numbers] = replace(own, host_ips=addresses)
    if len(ports) == len(spec.ports) and settings == written:
        return None
    return _Ports(tuple(ports), tuple(settings.values()))


def _undecided(state: ClusterState, spec: ServiceSpec) -> list[PortNumbers]:
    """Return a written spec's undecided ports, unless its networks decide who reaches them."""
    # In the host's network a program's ports are the node's own, and its firewall decides.
    if not spec.ports or any(one.target == "host" for one in spec.task_template.networks):
        return []
    ports = undecided_ports(map(numbers_of, spec.ports), spec.labels, program_of(state, spec))
    limit = _limit_of(state, spec) if ports else None
    if limit is not None and (limit.default_address or not limit.open_versions):
        return []
    return ports


def _closed_to_outsiders(
    port: PortConfig, own: PortExtensions, addresses: tuple[str, ...]
) -> PortExtensions:
    # A node can guard only a number that it knows before the container starts.
    if port.publish_mode == "host" and not port.published_port:
        return replace(own, host_ips=LOOPBACK_ONLY)
    return replace(own, host_ips=LOOPBACK_ONLY, allow=(CLUSTER_SOURCE,), allow_at=addresses)


def _admits_no_outsider(settings: PortExtensions) -> bool:
    return settings.host_ips == LOOPBACK_ONLY and set(settings.allow) <= {CLUSTER_SOURCE}


def _limit_of(state: ClusterState, spec: ServiceSpec) -> PortLimit | None:
    declared = declared_policies(spec.labels)
    policies = []
    for network in (one.spec for one in named_networks(state, spec.task_template)):
        policy = port_policy(network.options, is_internal=network.internal)
        if stack_of(network.labels) == stack_of(spec.labels):  # no file declares another's network
            policy = declared.get(network.name, policy)
        policies.append((network, policy))
    if not any(policy.internal or policy.options for _, policy in policies):
        return None
    joined = decode_extensions(spec.labels).networks
    memberships = [
        Membership(
            name=network.name,
            policy=policy,
            gw_priority=joined[network.name].gw_priority if network.name in joined else 0,
            has_ipv6=network.enable_ipv6,
        )
        for network, policy in policies
    ]
    return port_limit(memberships)


def _with_ports(spec: ServiceSpec, ports: _Ports) -> ServiceSpec:
    """Return a spec with other ports, in its endpoint, its extension label and its template."""
    labels = {name: value for name, value in spec.labels.items() if name != EXTENSION_LABEL}
    if text := label_text(replace(decode_extensions(spec.labels), ports=ports.settings)):
        labels[EXTENSION_LABEL] = text
    of_label = task_extensions(decode_extensions(labels), ports.ports) or TaskExtensions()
    # The template also has fixed IPv6 addresses, which `task_extensions` does not know.
    extensions = replace(spec.task_template.extensions or TaskExtensions(), ports=of_label.ports)
    template = replace(
        spec.task_template, extensions=None if extensions == TaskExtensions() else extensions
    )
    endpoint = replace(spec.endpoint_spec or EndpointSpec(), ports=ports.ports)
    return replace(spec, labels=labels, task_template=template, endpoint_spec=endpoint)


def _closed_ports(stored: ServiceSpec) -> set[tuple[int, int, str]]:
    return set(map(numbers_of, as_written(stored).ports)) - set(map(numbers_of, stored.ports))
