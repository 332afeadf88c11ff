"""Validates the spec of a service against the cluster's state, and completes it.

`cluster.rules.services` has the rules that hold in every cluster; the first problem is reported.

`services` and `stacks` call this module before they store a spec. `service_warnings` reports valid
settings that have no effect, and `token_policy` refuses those that a deploy token may not use.

The extension label (`EXTENSION_LABEL`) holds, as JSON, the settings that the Engine API has no
members for.
"""

from msgspec.structs import replace

from cluster.commands.files import FILE_KINDS, files_of_kind, is_name_of, references_to
from cluster.commands.ipv6 import with_named_addresses
from cluster.commands.limited_ports import as_written, limited
from cluster.commands.lookup import find_network
from cluster.errors import ClusterError, InvalidArgument, NotFound
from cluster.model.ids import NetworkId
from cluster.model.networks.ipv6 import ipv6_subnet
from cluster.model.services.container import ContainerSpec
from cluster.model.services.endpoint import EndpointSpec
from cluster.model.services.service import (
    NetworkAttachmentConfig,
    ReplicatedJobMode,
    ReplicatedMode,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
    numbers_of,
    task_extensions,
)
from cluster.rules.containers import CONTAINER
from cluster.rules.extensions import decode_extensions
from cluster.rules.problem import refuse
from cluster.rules.services import named_before, service_problems, subnet_problems
from cluster.store.encryption import refuse_tunnel_ports
from cluster.store.state import ClusterState
from stack.engine_api.extensions import label_text, routes_of
from stack.engine_api.well_known import EXTENSION_LABEL, PREDEFINED_NETWORKS


def validate_service_spec(
    state: ClusterState,
    spec: ServiceSpec,
    former: ServiceSpec | None = None,
    *,
    must_start: bool = False,
) -> ServiceSpec:
    """Check a spec and return it as it is stored.

    The stored spec has the defaults that the API shows, names networks by ID, has only the ports
    that these allow (`limited_ports`), and holds the settings of the extension label as typed
    members of the task template. `former` is the service's present spec, None for a new service.
    Settings with which no task can start are refused only with `must_start`, because Docker Swarm
    accepts them and its clients rely on that.

    Raises:
        InvalidArgument: an invalid member.
        NotFound: a network that does not exist.
        Unimplemented: a setting that is not supported.
    """
    written = as_written(former) if former else None
    spec = _without_settings_of_removed_ports(spec, written) if written else spec
    refuse(one for one in service_problems(spec, written) if must_start or one.kind != "fails")
    spec = with_defaults(spec)
    template = spec.task_template
    _check_secrets_and_configs(state, template.container)
    extensions = task_extensions(decode_extensions(spec.labels), spec.ports)
    template = replace(_with_network_ids(state, template), extensions=extensions)
    networks = template.networks if spec.networks else ()
    spec = limited(state, replace(spec, task_template=template, networks=networks), former)
    published = former.endpoint_spec.ports if former and former.endpoint_spec else ()
    refuse_tunnel_ports(state, spec.ports, published)
    check_fixed_addresses(state, spec)
    return with_named_addresses(state, spec)


def with_expected_ports(state: ClusterState, spec: ServiceSpec, former: ServiceSpec) -> ServiceSpec:
    """Return an unchecked spec with the ports that it will have once it replaces `former`.

    An invalid spec keeps its ports, and is refused later with its own error.
    """
    spec = with_defaults(spec)
    try:
        template = _with_network_ids(state, spec.task_template)
        return limited(state, replace(spec, task_template=template), former)
    except ClusterError:
        return spec


def check_references(state: ClusterState, spec: ServiceSpec) -> None:
    """Check that the secrets, configs and networks of a spec that was stored earlier still exist.

    Raises:
        InvalidArgument: a missing secret or config.
        NotFound: a missing network.
    """
    _check_secrets_and_configs(state, spec.task_template.container)
    _with_network_ids(state, spec.task_template)


def _without_settings_of_removed_ports(spec: ServiceSpec, former: ServiceSpec) -> ServiceSpec:
    """Take removed ports out of the extension label, unless a new port may be replacing one."""
    before = {numbers_of(port) for port in former.ports}
    now = {numbers_of(port) for port in spec.ports}
    are_only_removed = now < before
    if not are_only_removed:
        return spec
    extensions = decode_extensions(spec.labels)
    removed = before - now
    left = tuple(one for one in extensions.ports if numbers_of(one) not in removed)
    if left == extensions.ports:
        return spec
    labels = {**spec.labels, EXTENSION_LABEL: label_text(replace(extensions, ports=left))}
    if not labels[EXTENSION_LABEL]:
        del labels[EXTENSION_LABEL]
    return replace(spec, labels=labels)


# Defaults


def with_defaults(spec: ServiceSpec) -> ServiceSpec:
    """Fill in the defaults that the API shows.

    They are stored, so that a client that sends back what it has read changes nothing, and clients
    that leave out different members mean the same.
    """
    mode = spec.mode
    if mode is None or mode == ServiceMode():
        mode = ServiceMode(replicated=ReplicatedMode())
    if mode.replicated is not None and mode.replicated.replicas is None:
        mode = replace(mode, replicated=ReplicatedMode(replicas=1))
    job = mode.replicated_job
    if job is not None:
        concurrent = 1 if job.max_concurrent is None else job.max_concurrent
        total = concurrent if job.total_completions is None else job.total_completions
        job = ReplicatedJobMode(max_concurrent=concurrent, total_completions=total)
        mode = replace(mode, replicated_job=job)
    template = spec.task_template
    if template.container_spec is not None:
        isolation = template.container_spec.isolation or "default"
        container = replace(template.container_spec, isolation=isolation)
        template = replace(template, container_spec=container)
    template = replace(template, runtime=template.runtime or "container")
    return replace(
        spec,
        mode=mode,
        task_template=template,
        endpoint_spec=spec.endpoint_spec and _with_endpoint_defaults(spec.endpoint_spec),
        update_config=_with_update_defaults(spec.update_config, spec),
        rollback_config=_with_update_defaults(spec.rollback_config, spec),
    )


def _with_endpoint_defaults(endpoint: EndpointSpec) -> EndpointSpec:
    """Fill in the endpoint mode, and the protocol and publish mode of each port."""
    ports = (
        replace(port, protocol=port.protocol or "tcp", publish_mode=port.publish_mode or "ingress")
        for port in endpoint.ports
    )
    return replace(endpoint, mode=endpoint.mode or "vip", ports=tuple(ports))


def _with_update_defaults(config: UpdateConfig | None, spec: ServiceSpec) -> UpdateConfig | None:
    """Fill in a policy. With a domain the order stays open, for `cluster.locality.update_order`."""
    if config is not None and not routes_of(spec.labels):
        config = replace(config, order=config.order or "stop-first")
    return config and replace(config, failure_action=config.failure_action or "pause")


# The cluster's state


def _check_secrets_and_configs(state: ClusterState, container: ContainerSpec) -> None:
    """Check references to secrets and configs.

    A reference has the ID and the name of its object, and both must match. The name of a rotated
    object may be one that it had before (`files`).
    """
    for kind in FILE_KINDS:
        missing = []
        for number, one in enumerate(references_to(kind, container)):
            if not one.file_id or not one.name:
                place = f"{CONTAINER}.{kind.title()}s[{number}]"
                raise InvalidArgument(f"{place}: malformed {kind} reference: it needs ID and name")
            file = files_of_kind(state, kind).get(one.file_id)
            if file is None or not is_name_of(file.spec, one.name):
                missing.append(one.name)
        if missing:
            noun = kind if len(missing) == 1 else f"{kind}s"
            raise InvalidArgument(f"{noun} not found: {', '.join(missing)}")


def _with_network_ids(state: ClusterState, template: TaskSpec) -> TaskSpec:
    """Check the networks of a template and replace their names by IDs."""
    networks: dict[str, NetworkAttachmentConfig] = {}
    for number, attachment in enumerate(template.networks):
        target = attachment.target
        if target not in PREDEFINED_NETWORKS:
            target = _network_id(state, target, f"TaskTemplate.Networks[{number}].Target")
        if target in networks:  # once by its name, and once by its ID
            raise named_before(number, attachment.target).error()
        networks[target] = replace(attachment, target=target)
    return replace(template, networks=tuple(networks.values()))


def _network_id(state: ClusterState, text: str, place: str) -> str:
    try:
        network = find_network(state, text)
    except NotFound:
        raise NotFound(
            f"network {text} not found: a service can use cluster networks, host and none"
        ).at(place) from None
    if network.spec.ingress:
        raise InvalidArgument(
            f"{place}: {network.spec.name} is the ingress network; a service joins it "
            "by publishing a port"
        ).at(place)
    return network.id


def check_fixed_addresses(state: ClusterState, spec: ServiceSpec) -> None:
    """Check fixed addresses of tasks against the subnets that are allocated already.

    Raises:
        InvalidArgument: an address outside its network's subnet.
    """
    networks = [state.network(NetworkId(one.target)) for one in spec.task_template.networks]
    subnets = {one.spec.name: one.allocation.subnet for one in networks if one and one.allocation}
    refuse(subnet_problems(spec, subnets))
    of_ipv6 = {}
    for network in filter(None, networks):
        if ipv6 := ipv6_subnet(network):
            of_ipv6[network.spec.name] = ipv6.subnet
    refuse(subnet_problems(spec, of_ipv6))
