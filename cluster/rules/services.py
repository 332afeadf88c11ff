"""Validates a service, from its name to the hooks of its tasks.

`service_problems` lists the checks in order, and the functions below follow that order. A problem
has the member, its value and what is allowed; texts are those of Docker Swarm where it has one. A
setting that the cluster does not support is rejected, not dropped.

`containers` has the rules of the container, `engine_limits` what an engine would refuse.
`cluster.commands.service_validation` adds what depends on the cluster's state.

The extension label is a service label whose JSON holds the settings that the Engine API has no
member for. A step is a `pre_start` step, which runs in a container of its own.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final
lazy import ipaddress  # `stack` starts faster without it

import msgspec
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.model.placement import Placement
from cluster.model.services.container import ContainerSpec
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from cluster.model.services.service import (
    ServiceMode,
    ServiceSpec,
    TaskExtensions,
    TaskSpec,
    UpdateConfig,
    numbers_of,
)
from cluster.rules import containers
from cluster.rules.engine_limits import engine_problems
from cluster.rules.extensions import PLACE, decode_extensions
from cluster.rules.http_routes import route_problems
from cluster.rules.problem import Problem, of_error, shown, unplaced
from cluster.rules.schedules import schedule_problems, time_limit_problems
from cluster.rules.spec_forms import form_problems
from cluster.rules.storage import project_problems, storage_problems
from cluster.rules.value_checks import value_problems
from stack.engine_api.database_ports import PortNumbers, is_labelled_public
from stack.engine_api.extensions import (
    CLUSTER_SOURCE,
    LOOPBACK_ONLY,
    Extensions,
    NetworkExtensions,
    PortExtensions,
    PreStartStep,
    is_mac_address,
)
from stack.engine_api.extensions import container_problems as setting_problems
from stack.engine_api.well_known import EXTENSION_LABEL, PREDEFINED_NETWORKS
lazy from cluster.model.nodes.constraint import parse  # `stack` starts faster without it
lazy from cluster.model.tasks.hooks import step_spec  # `stack` starts faster without it

MAX_NAME_LENGTH: Final = 200
"""With the IDs of a node and a task, a container's name still has no more than DNS can carry."""

MAX_REPLICAS: Final = 100_000
"""Far more than a cluster can run; catches typing errors."""

MAX_PREFERENCES: Final = 32
"""The scheduler recurses once for each preference."""

MAX_PORT_ADDRESSES: Final = 16
"""Each address of a port takes a socket and rules on every node."""

MAX_ALLOWED_SOURCES: Final = 100
"""Each packet to the port is compared with them in turn."""

_MAX_SIZE_BYTES: Final = 1_500_000  # about as much as Docker Swarm can store
_PORT_BYTES: Final = 200  # more for each port, as ranges may be long
_MAX_PORT: Final = 65_535
_MESH_PROTOCOLS: Final = (None, "tcp", "udp")
_ENDPOINT_MODES: Final = ("", "vip", "dnsrr")

# The pattern never backtracks over a long text: that would block the leader for minutes.
_NAME: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9_.-]*[a-zA-Z0-9])?")


def service_problems(spec: ServiceSpec, former: ServiceSpec | None = None) -> Iterator[Problem]:
    """Yield the problems of a spec whose values `value_checks` has checked.

    `former` is the service's present spec. A problem with `may_stay` is not reported if `former`
    has it too, as an earlier release has accepted that setting.
    """
    kept: set[str] | None = None
    for problem in _problems(spec, former):
        if problem.may_stay and former is not None:
            if kept is None:
                kept = {one.text for one in _problems(former, former)}
            if problem.text in kept:
                continue
        yield problem


def _problems(spec: ServiceSpec, former: ServiceSpec | None) -> Iterator[Problem]:
    yield from form_problems(spec)  # first: it limits the work of the others
    yield from _of_size(spec, former)
    yield from _of_name(spec.name)
    yield from _of_mode(spec.mode or ServiceMode())

    template = spec.task_template
    container = template.container_spec
    if container is None:
        yield Problem("TaskTemplate.ContainerSpec", "it is required")
        return
    yield from containers.container_problems(container)
    yield from storage_problems(spec)
    yield from containers.resource_problems(template.resources)
    if template.restart_policy is not None:
        yield from containers.negative_numbers(
            "TaskTemplate.RestartPolicy", template.restart_policy
        )
    yield from _of_placement(template.placement or Placement())

    if spec.is_job and spec.update_config is not None:
        yield Problem("UpdateConfig", "Jobs may not have an update config")
    yield from _of_update("UpdateConfig", spec.update_config)
    yield from _of_update("RollbackConfig", spec.rollback_config)
    endpoint = spec.endpoint_spec or EndpointSpec()
    yield from _of_endpoint(endpoint)

    try:
        extensions = decode_extensions(spec.labels)
    except InvalidArgument as error:
        yield replace(of_error(error, error.place or PLACE), kind="limit")
        return
    if EXTENSION_LABEL in spec.labels:
        yield from form_problems(extensions, PLACE)
        yield from _of_extensions(extensions, spec.name, endpoint)
        yield from _of_second_ports(spec, extensions)
    yield from route_problems(extensions.http, spec)
    yield from containers.file_problems(container)
    yield from (
        replace(one, place=f"{PLACE}.{one.place}")
        for one in project_problems(extensions.container, container)
    )
    yield from _of_networks(template, endpoint)
    template = replace(template, extensions=TaskExtensions(container=extensions.container))
    yield from engine_problems(template)
    yield from _of_hooks(extensions, template)


# Size, name and mode


def _of_size(spec: ServiceSpec, former: ServiceSpec | None) -> Iterator[Problem]:
    size = len(msgspec.json.encode(spec))
    ports = spec.ports
    most = _MAX_SIZE_BYTES + _PORT_BYTES * len(ports)
    if size > most and (former is None or size > len(msgspec.json.encode(former))):
        yield unplaced(
            "",
            f"the service's settings have {size} bytes, the limit is {most}: put long texts into "
            "configs or secrets",
        )


def _of_name(name: str) -> Iterator[Problem]:
    if not name:
        yield Problem("Name", "it is required")
    elif len(name) > MAX_NAME_LENGTH:
        yield Problem("Name", f"name must be {MAX_NAME_LENGTH} characters or fewer: {shown(name)}")
    elif not _NAME.fullmatch(name) or ".." in name:
        yield Problem(
            "Name",
            f"name must be valid as a DNS name component: {name!r} may hold letters, digits, "
            "-, _ and single dots, and must begin and end with a letter or digit",
        )


def _of_mode(mode: ServiceMode) -> Iterator[Problem]:
    members = (mode.replicated, mode.global_, mode.replicated_job, mode.global_job)
    if sum(member is not None for member in members) > 1:
        yield Problem(
            "Mode",
            "must specify only one service mode: Replicated, Global, ReplicatedJob or GlobalJob",
        )
    if mode.replicated is not None:
        yield from _of_task_count("Mode.Replicated.Replicas", mode.replicated.replicas)
    job = mode.replicated_job
    if job is not None:
        yield from _of_task_count("Mode.ReplicatedJob.MaxConcurrent", job.max_concurrent)
        yield from _of_task_count("Mode.ReplicatedJob.TotalCompletions", job.total_completions)


def _of_task_count(place: str, number: int | None) -> Iterator[Problem]:
    if number is not None and not 0 <= number <= MAX_REPLICAS:
        problem = "below 0" if number < 0 else f"above {MAX_REPLICAS}, the limit for a service"
        yield Problem(place, f"{number} is {problem}", "limit")


# Placement, updates, ports and networks


def _of_placement(placement: Placement) -> Iterator[Problem]:
    for number, text in enumerate(placement.constraints):
        try:
            parse(text)
        except InvalidArgument as error:
            yield of_error(error, f"TaskTemplate.Placement.Constraints[{number}]")
    if len(placement.preferences) > MAX_PREFERENCES:
        yield Problem(
            "TaskTemplate.Placement.Preferences",
            f"{len(placement.preferences)} labels to spread over, at most {MAX_PREFERENCES} are "
            "allowed",
            "limit",
        )
    for number, preference in enumerate(placement.preferences):
        place = f"TaskTemplate.Placement.Preferences[{number}]"
        if preference.spread is None or not preference.spread.spread_descriptor:
            yield Problem(f"{place}.Spread.SpreadDescriptor", "it is required")


def _of_update(place: str, config: UpdateConfig | None) -> Iterator[Problem]:
    if config is None:
        return
    yield from containers.negative_numbers(place, config)
    if not 0 <= config.max_failure_ratio <= 1:
        text = f"{config.max_failure_ratio} is not between 0 and 1"
        yield Problem(f"{place}.MaxFailureRatio", text)


def _of_endpoint(endpoint: EndpointSpec) -> Iterator[Problem]:
    if endpoint.mode not in _ENDPOINT_MODES:
        yield Problem("EndpointSpec.Mode", f"{endpoint.mode!r} is neither vip nor dnsrr")
    published = set()
    has_ingress = any(port.publish_mode != "host" for port in endpoint.ports)
    for number, port in enumerate(endpoint.ports):
        place = f"EndpointSpec.Ports[{number}]"
        yield from _of_port(place, port, endpoint.mode)
        if has_ingress:
            yield from _of_routing_mesh_port(place, port)
        key = (port.protocol or "tcp", port.published_port)
        if port.published_port and key in published:
            text = f"duplicate published ports provided: {port.published_port}/{key[0]}"
            yield Problem(f"{place}.PublishedPort", f"{text}: publish each port once")
        published.add(key)


def _of_port(place: str, port: PortConfig, mode: str) -> Iterator[Problem]:
    if not 1 <= port.target_port <= _MAX_PORT:
        text = f"{port.target_port} is not a port number: use one from 1 to {_MAX_PORT}"
        yield Problem(f"{place}.TargetPort", text)
    if not 0 <= port.published_port <= _MAX_PORT:
        yield Problem(f"{place}.PublishedPort", f"{port.published_port} is not a port number")
    if port.publish_mode != "host" and mode == "dnsrr":
        text = "port published with ingress mode can't be used with dnsrr mode"
        yield Problem(place, f"{text}: publish it in mode host, or use the endpoint mode vip")


def _of_routing_mesh_port(place: str, port: PortConfig) -> Iterator[Problem]:
    """Check a port of a service with ports in mode ingress: the routing mesh publishes all."""
    if port.protocol not in _MESH_PROTOCOLS:
        yield Problem(
            f"{place}.Protocol",
            f"{port.protocol} ports cannot be published in mode ingress, nor beside a port in mode "
            "ingress: use mode=host for all ports of the service",
            "unsupported",
        )
    if port.publish_mode == "host" and not port.published_port:
        text = "a port in mode host needs a published port if another is in mode ingress"
        yield Problem(f"{place}.PublishedPort", text, "unsupported")


def _of_networks(template: TaskSpec, endpoint: EndpointSpec) -> Iterator[Problem]:
    """Check networks that exclude others, and those that exclude ports in mode ingress."""
    published = next((port for port in endpoint.ports if port.publish_mode != "host"), None)
    targets = {one.target for one in template.networks}
    named = set()
    for number, attachment in enumerate(template.networks):
        place = f"TaskTemplate.Networks[{number}]"
        target = attachment.target
        if not target:
            yield Problem(f"{place}.Target", "it is required")
        elif target in named:
            yield named_before(number, target)
        elif len(targets) > 1 and target in ("host", "none"):
            yield Problem(
                place,
                f"{target}: this network cannot be combined with others; leave it out, or the "
                "others",
            )
        elif published is not None and target in PREDEFINED_NETWORKS:
            yield Problem(
                place,
                f"{target}: port {published.target_port} is published in mode ingress, which leads "
                "to tasks in networks of the cluster only; leave the network out, or the port: in "
                "the network host a program's ports are the node's own",
                "limit" if target == "bridge" else "invalid",
            )
        named.add(target)


def named_before(number: int, network: str) -> Problem:
    """Return the problem of a service that joins a network twice."""
    return Problem(
        f"TaskTemplate.Networks[{number}].Target",
        f"network {network} is listed twice: list each network once, with all its aliases",
    )


# The extension label: settings without a member in the Engine API


def _of_extensions(extensions: Extensions, name: str, endpoint: EndpointSpec) -> Iterator[Problem]:
    """Check values; `decode_extensions` has checked members and types."""
    for place, problem in setting_problems(extensions.container):
        yield Problem(f"{PLACE}.container.{place}", problem, "limit")
    published = {numbers_of(port): port for port in endpoint.ports}
    has_ingress = any(port.publish_mode != "host" for port in endpoint.ports)
    described = Counter(map(numbers_of, extensions.ports))
    for number, settings in enumerate(extensions.ports):
        port = published.get(numbers_of(settings))
        place = f"{PLACE}.ports[{number}]"
        yield from _of_port_settings(place, settings, port, has_ingress=has_ingress)
        if settings.allow and described[numbers_of(settings)] > 1:
            yield Problem(place, "another item describes the same port: merge the two")
    for network, membership in extensions.networks.items():
        yield from _of_network_settings(f"{PLACE}.networks.{network}", membership)
    yield from schedule_problems(extensions.schedule)
    yield from time_limit_problems(extensions)
    for other in extensions.depends_on:
        if other in {"", name}:
            yield Problem(f"{PLACE}.depends_on.{other}", "a service cannot depend on itself")


def _of_second_ports(spec: ServiceSpec, extensions: Extensions) -> Iterator[Problem]:
    """Refuse a port without a choice that leads to a container's port which x-allow protects."""
    guarded = {(one.target, one.protocol) for one in extensions.ports if one.allow}
    chosen = {numbers_of(one) for one in extensions.ports if one.host_ips}
    for number, port in enumerate(PortNumbers(*numbers_of(one)) for one in spec.ports):
        is_second = (port.target, port.protocol) in guarded and port not in chosen
        if is_second and not is_labelled_public(port, spec.labels):
            text = (
                f"{port.published or 'a second port'} leads to port {port.target}/{port.protocol}"
                " without the x-allow of its other entry: give it x-allow too, or an address such"
                " as 0.0.0.0"
            )
            yield Problem(f"EndpointSpec.Ports[{number}]", text, "limit", may_stay=True)


def _of_port_settings(
    place: str, settings: PortExtensions, port: PortConfig | None, *, has_ingress: bool
) -> Iterator[Problem]:
    if port is None:
        # A `host_ips` without its port would leave that port open to all networks.
        yield Problem(
            place,
            f"the service publishes no port {settings.published} -> {settings.target}/"
            f"{settings.protocol} at all, and another port would not get these limits: change the "
            "port in the compose file, or remove it in an update that adds none",
        )
        return
    if not (settings.host_ips or settings.hide_client or settings.allow):
        yield Problem(f"{place}.host_ips", "is empty, and the port has no other setting")
    if settings.hide_client and port.publish_mode == "host":
        text = "applies only to ports in mode ingress"
        yield Problem(f"{place}.hide_client", text, "limit")
    for name, addresses in (("host_ips", settings.host_ips), ("allow_at", settings.allow_at)):
        if len(addresses) > MAX_PORT_ADDRESSES:
            text = (
                f"port {settings.published or settings.target}/{settings.protocol} has"
                f" {len(addresses)} addresses, at most {MAX_PORT_ADDRESSES}: name fewer, or none"
                " for all addresses of a node"
            )
            yield Problem(f"{place}.{name}", text, "limit", may_stay=True)
        for number, address in enumerate(addresses):
            yield from _of_address(f"{place}.{name}[{number}]", address, (4, 6))
            if "%" in address and (has_ingress or settings.allow):
                yield Problem(f"{place}.{name}[{number}]", f"{address!r} has a zone: leave it out")
    if settings.allow:
        yield from _of_allowed(place, settings, port)
    elif settings.allow_at:
        yield Problem(f"{place}.allow_at", "is for a port with allow: use host_ips")


def _of_allowed(place: str, settings: PortExtensions, port: PortConfig) -> Iterator[Problem]:
    if settings.host_ips != LOOPBACK_ONLY:
        text = 'must be ["127.0.0.1"] beside allow; addresses go into allow_at'
        yield Problem(f"{place}.host_ips", text)
    if port.publish_mode == "host" and not port.published_port:
        yield Problem(f"{place}.allow", "needs a published port in mode host: name one")
    if port.protocol == "sctp":
        yield Problem(f"{place}.allow", "is for TCP and UDP ports: use the host's firewall")
    if len(settings.allow) > MAX_ALLOWED_SOURCES:
        text = f"{len(settings.allow)} sources, at most {MAX_ALLOWED_SOURCES}: name larger networks"
        yield Problem(f"{place}.allow", text)
    for number, source in enumerate(settings.allow[:MAX_ALLOWED_SOURCES]):
        if source == CLUSTER_SOURCE:
            continue
        try:
            given = None if "%" in source else ipaddress.ip_interface(source)
        except ValueError:
            given = None
        if given is None:
            text = f"{source!r} is neither cluster, an address, nor a network such as 10.0.0.0/8"
            yield Problem(f"{place}.allow[{number}]", text)
        elif given.ip != given.network.network_address:
            text = f"{source!r} is not the start of a network: write {given.network} or {given.ip}"
            yield Problem(f"{place}.allow[{number}]", text)


def _of_network_settings(place: str, settings: NetworkExtensions) -> Iterator[Problem]:
    if settings.ipv4_address:
        yield from _of_address(f"{place}.ipv4_address", settings.ipv4_address, (4,))
    if settings.ipv6_address:
        yield from _of_address(f"{place}.ipv6_address", settings.ipv6_address, (6,))
    for number, address in enumerate(settings.link_local_ips):
        yield from _of_address(f"{place}.link_local_ips[{number}]", address, (4, 6))
    if settings.mac_address and not is_mac_address(settings.mac_address):
        text = f"{settings.mac_address!r} is not a MAC address"
        yield Problem(f"{place}.mac_address", text, "limit")


def _of_address(place: str, text: str, versions: tuple[int, ...]) -> Iterator[Problem]:
    if containers.ip_version(text) not in versions:
        kind = "/".join(f"IPv{version}" for version in versions)
        yield Problem(place, f"{text!r} is no {kind} address", "limit")


def fixed_address_problem(spec: ServiceSpec) -> str:
    """Return why tasks of a service cannot have fixed addresses, "" if they can."""
    if spec.mode_name != "replicated":
        return f"a service of mode {spec.mode_name} may have several tasks at a time"
    if spec.replicas > 1:
        return f"{spec.replicas} replicas cannot share it"
    if any(
        c is not None and c.order == "start-first"
        for c in (spec.update_config, spec.rollback_config)
    ):
        return "with order start-first a new task would wait for the old one's; use stop-first"
    return ""


def subnet_problems(spec: ServiceSpec, subnets: Mapping[str, str]) -> Iterator[Problem]:
    """Yield the fixed addresses of tasks that are outside the subnets, which are given by name."""
    try:
        networks = {} if fixed_address_problem(spec) else decode_extensions(spec.labels).networks
    except InvalidArgument:  # `service_problems` has reported it
        return
    for name, settings in networks.items():
        subnet = subnets.get(name, "")
        version = 6 if ":" in subnet else 4
        address = settings.ipv6_address if version == 6 else settings.ipv4_address
        if not subnet or containers.ip_version(address) != version:
            continue
        if ipaddress.ip_address(address) not in ipaddress.ip_network(subnet):
            text = f"{address} is not in {subnet}, the network's subnet; name an address of it"
            yield Problem(f"{PLACE}.networks.{name}.ipv{version}_address", text, "limit")


def _of_hooks(extensions: Extensions, template: TaskSpec) -> Iterator[Problem]:
    """Check what runs beside a service's containers."""
    for number, step in enumerate(extensions.pre_start):
        yield from _of_step(f"{PLACE}.pre_start[{number}]", step, template)
    for kind, hooks in (("post_start", extensions.post_start), ("pre_stop", extensions.pre_stop)):
        for number, hook in enumerate(hooks):
            place = f"{PLACE}.{kind}[{number}]"
            if not hook.command or not hook.command[0]:
                yield Problem(f"{place}.command", "names no program")
            yield from _of_variables(place, hook.environment)


def _of_step(place: str, step: PreStartStep, template: TaskSpec) -> Iterator[Problem]:
    """Check a step's own settings like a service's. The inherited ones are checked already."""
    for member, text in setting_problems(step.container):
        yield Problem(f"{place}.container.{member}", text, "limit")
    yield from _of_variables(place, step.environment)
    assert template.container_spec is not None
    bare = replace(template, container_spec=ContainerSpec(image=template.container_spec.image))
    try:
        own = step_spec(bare, step)
    except InvalidArgument as error:
        yield of_error(error, place)
        return
    assert own.container_spec is not None
    whole = step_spec(template, step)
    for problems in (
        value_problems(own),
        form_problems(ServiceSpec(task_template=own)),
        containers.container_problems(own.container_spec),
        containers.resource_problems(own.resources),
        engine_problems(whole),
        project_problems(step.container, whole.container),
    ):
        yield from (problem.below(place) for problem in problems)


def _of_variables(place: str, environment: Mapping[str, str]) -> Iterator[Problem]:
    for name in environment:
        if not name or "=" in name:
            yield Problem(f"{place}.environment", f"{name!r} is not a valid variable name")
