"""Limits the published ports of a service as its networks say (`stack.engine_api.port_limits`).

A spec has two forms. Clients send and read it *as written*. It is stored *limited*: without the
closed ports, and with addresses for the others, so that no other part of the cluster needs to know
of limits. A label of the stored form keeps the written ports.

A spec that was stored without its limit stays so until it is deployed again. Clients read it with
`UNLIMITED_PORTS_LABEL`. So it differs from its compose file, and every client deploys it. A command
that only edits the service, such as a restart, sends the label back, and the ports stay open.
"""

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.allocator.service_networks import named_networks
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import ServiceSpec, TaskExtensions, numbers_of, task_extensions
from cluster.model.stack import stack_of
from cluster.rules.extensions import decode_extensions
from cluster.store.state import ClusterState
from stack.engine_api.extensions import PortExtensions, label_text, port_settings_of
from stack.engine_api.port_limits import (
    Membership,
    PortLimit,
    declared_policies,
    port_limit,
    port_policy,
)
from stack.engine_api.well_known import (
    EXTENSION_LABEL,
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
    ports = _limited_ports(state, spec)
    if ports is None:
        return spec
    written = msgspec.json.encode(_ports_of(spec)).decode()
    return _with_ports(replace(spec, labels={**spec.labels, WRITTEN_PORTS_LABEL: written}), ports)


def limited_again(state: ClusterState, stored: ServiceSpec) -> ServiceSpec:
    """Return a spec that was stored earlier with the limit of its present networks."""
    return limited(state, as_written(stored), None)


def as_written(stored: ServiceSpec) -> ServiceSpec:
    """Return a stored spec with the ports that its client has sent."""
    if WRITTEN_PORTS_LABEL not in stored.labels:
        return stored
    spec = replace(stored, labels=_without_own_labels(stored.labels))
    try:
        written = msgspec.json.decode(stored.labels[WRITTEN_PORTS_LABEL], type=_Ports)
    except (msgspec.DecodeError, RecursionError):  # a user's label in a spec that predates ours
        return spec
    return _with_ports(spec, written)


def as_shown(state: ClusterState, stored: ServiceSpec) -> ServiceSpec:
    """Return a stored spec as clients read it; sending that back changes nothing."""
    if WRITTEN_PORTS_LABEL in stored.labels:
        return as_written(stored)
    if _limited_ports(state, stored) is None:
        return stored
    text = "the next deployment limits the published ports as the networks say"
    return replace(stored, labels={**stored.labels, UNLIMITED_PORTS_LABEL: text})


def limit_warnings(
    state: ClusterState, stored: ServiceSpec, former: ServiceSpec | None
) -> Iterator[str]:
    """Name the ports that a change leaves closed, or takes from addresses that they had."""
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


def _limited_ports(state: ClusterState, spec: ServiceSpec) -> _Ports | None:
    """Return what its networks leave of a spec's ports, None if they change nothing."""
    limit = _limit_of(state, spec) if spec.ports else None
    if limit is None:
        return None
    written = {numbers_of(one): one for one in port_settings_of(spec.labels)}
    settings = dict(written)
    ports = []
    for port in spec.ports:
        numbers = numbers_of(port)
        own = written.get(numbers) or PortExtensions(
            target=port.target_port, published=port.published_port, protocol=port.protocol or "tcp"
        )
        addresses = limit.addresses(own.addresses)
        if addresses is None:
            settings.pop(numbers, None)
            continue
        ports.append(port)
        if own.allow:
            settings[numbers] = replace(own, allow_at=addresses)
        elif addresses:
            settings[numbers] = replace(own, host_ips=addresses)
    if len(ports) == len(spec.ports) and settings == written:
        return None
    return _Ports(tuple(ports), tuple(settings.values()))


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
