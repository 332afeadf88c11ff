"""Defines the rules of ``stack check`` about ports, names and networks."""

from collections import defaultdict

from stack.check.project import Project, ServicePart
from stack.check.rule import Found, FoundInService, RuleTable, Severity
from stack.compose.unsupported import DEFAULT_DRIVERS
from stack.engine_api.extensions import EVERY_ADDRESS

_LOOPBACK = ("127.", "::1", "[::1]", "localhost")

RULES = RuleTable()


@RULES.add(
    "port-taken",
    Severity.ERROR,
    "Two services publish the same port on all nodes",
    "Without mode: host, a port belongs to one service on all nodes; the second is rejected.",
    "use a different port for each service",
)
def _port_taken(project: Project) -> Found:
    owners: dict[str, tuple[str, bool]] = {}
    for service in project.services:
        for name, port in service.published_ports():
            is_on_all = port.text("mode") != "host"
            owner, owner_is_on_all = owners.setdefault(name, (service.name, is_on_all))
            if owner != service.name and (is_on_all or owner_is_on_all):
                yield port.place, f"port {name} is already published by {owner}, on all nodes"


@RULES.add_for_services(
    "port-range",
    Severity.NOTE,
    "Port range for one container port",
    "On one machine each container gets a port of the range; in a cluster all ports of the "
    "range are published, for all tasks.",
    "use a single port",
)
def _port_range(service: ServicePart) -> FoundInService:
    for port in service.open_ports():
        published = port.text("published")
        target = port.text("target")
        if "-" in published and port.text("mode") != "host":
            ports = f"all ports of {published} are published for {target}"
            yield port.place, f"{ports}; on one machine, only one is"


@RULES.add(
    "port-replicas",
    Severity.WARNING,
    "Host port with several tasks",
    "Only one task per node can use a host port. Tasks without a free node stay pending.",
    "use at least as many nodes (see stack check --nodes N), or mode: global",
)
def _port_replicas(project: Project) -> Found:
    for service in project.services:
        if service.is_global or service.replicas <= 1 or project.nodes:
            continue
        for name, port in service.host_ports():
            text = f"{service.replicas} tasks with port {name} need {service.replicas} nodes"
            yield port.place, text


@RULES.add(
    "port-clash",
    Severity.WARNING,
    "Two services publish the same host port",
    "Their tasks cannot run on the same node, so fewer nodes are left for each.",
    "use a different port for each service",
    in_deploy=True,
)
def _port_clash(project: Project) -> Found:
    owners: dict[str, ServicePart] = {}
    for service in project.services:
        for name, port in service.host_ports():
            first = owners.setdefault(name, service)
            if service.name == first.name:
                continue
            if service.is_global or first.is_global or project.nodes == 1:
                text = f"port {name} is already used by {first.name} on every node"
            else:
                text = f"port {name} is also used by {first.name}: they cannot share a node"
            yield port.place, text


@RULES.add_for_services(
    "port-update",
    Severity.WARNING,
    "start-first with a host port",
    "The old task uses the port until it is stopped, which start-first does last.",
    "use update_config.order: stop-first",
    in_deploy=True,
)
def _port_update(service: ServicePart) -> FoundInService:
    update = service.deploy.below("update_config")
    if update.text("order") != "start-first":
        return
    for name, _ in service.host_ports():
        text = (
            f"the new task needs port {name} while the old one still uses it: without a "
            "free node an update never completes"
        )
        yield update.at("order"), text
        break


@RULES.add_for_services(
    "port-loopback",
    Severity.NOTE,
    "Host port on a loopback address",
    "With mode: host, only programs on the node of the task reach the port, whichever that is.",
    "remove mode: host, so that every node has the port, or keep the service on the node of its "
    "clients with deploy.placement.constraints",
)
def _port_loopback(service: ServicePart) -> FoundInService:
    if service.is_pinned or service.is_global:
        return
    for port in service.items("ports"):
        is_local = any(one.startswith(_LOOPBACK) for one in service.addresses_of(port) or ())
        if is_local and port.text("mode") == "host":
            text = f"port {port.text('published')} can only be reached from the node of the task"
            yield port.place, text


@RULES.add_for_services(
    "port-address",
    Severity.WARNING,
    "Port on an address of one machine",
    "In host mode a task cannot start on a node without the address; in ingress mode the port "
    "is only published on that node.",
    "remove the address, or in host mode keep the service on that node with constraints",
)
def _port_address(service: ServicePart) -> FoundInService:
    for port in service.items("ports"):
        for address in service.addresses_of(port) or ():
            if address not in EVERY_ADDRESS and not address.startswith(_LOOPBACK):
                yield port.place, f"{address} is the address of one machine, not of the other nodes"


@RULES.add_for_services(
    "port-closed",
    Severity.NOTE,
    "Port that the service's networks close",
    "As under Compose, a service whose networks are all internal publishes no port. Some options "
    "of a network close ports too. The service's domains still work.",
    "remove the port, or add a network that is not internal and has no such option",
)
def _port_closed(service: ServicePart) -> FoundInService:
    for port in service.items("ports"):
        if service.port_limit is not None and service.addresses_of(port) is None:
            number = port.text("published") or port.text("target")
            yield port.place, f"port {number} is not published: {service.port_limit.reason}"


@RULES.add_for_services(
    "namespace-shared",
    Severity.ERROR,
    "Namespace of another container",
    "Only containers of the same engine can share namespaces.",
    "run both programs in one container, or connect them over a network",
)
def _network_mode_shared(service: ServicePart) -> FoundInService:
    for key in ("network_mode", "ipc", "pid"):
        mode = service.text(key)
        if mode.startswith(("service:", "container:")):
            text = (
                f"{key} {mode} is not possible: tasks of different services may run on "
                "different nodes"
            )
            yield key, text


@RULES.add_for_services(
    "network-bridge",
    Severity.WARNING,
    "network_mode: bridge",
    "The bridge network is limited to one node.",
    "remove network_mode: the service joins the stack's default network",
)
def _network_mode_bridge(service: ServicePart) -> FoundInService:
    if service.text("network_mode") == "bridge":
        yield "network_mode", "the bridge network does not reach other nodes"


@RULES.add(
    "network-driver",
    Severity.ERROR,
    "Network limited to one node",
    "The tasks of a service run on several nodes; only overlay networks connect them. A network "
    "with driver bridge becomes one.",
    "remove driver, so that it is overlay, and the driver_opts of the other driver",
)
def _network_driver(project: Project) -> Found:
    for key, network in project.networks.items():
        driver = network.text("driver")
        if driver not in {"", "overlay", *DEFAULT_DRIVERS} and not network.is_true("external"):
            yield network.at("driver"), f"network {key} with driver {driver} is limited to one node"


@RULES.add(
    "network-external",
    Severity.NOTE,
    "External network",
    "The network must exist in the cluster. A local Docker network on one node does not count.",
    "create it first: stack network create NAME, or remove external",
)
def _network_external(project: Project) -> Found:
    for key, network in project.networks.items():
        if network.has("external") and network.text("external") != "false":
            name = network.text("name") or network.below("external").text("name") or key
            if name not in {"host", "none", "bridge"}:
                yield network.place, f"network {name} must already exist in the cluster"


@RULES.add(
    "network-names",
    Severity.WARNING,
    "Service names in an external network",
    "Stacks that share a network share its names. If two have a service of the same name, each "
    "stack reaches its own, but other stacks and plain containers reach both (in Docker Swarm, "
    "everyone does). Reported only if several services of a stack join the network.",
    "let other stacks use the full name, STACK_SERVICE, or an alias that no other stack has",
)
def _network_names(project: Project) -> Found:
    members: dict[str, list[str]] = defaultdict(list)
    for service in project.services:
        for key in service.node.entries_at("networks"):
            members[key].append(service.name)
    for key, network in project.networks.items():
        name = network.text("name") or key
        if not network.is_true("external") or name in {"host", "none", "bridge"}:
            continue
        joined = members[key]
        if len(joined) > 1:
            text = (
                f"{', '.join(joined)} share network {name} with other stacks: a stack without "
                "a service of that name reaches the services of all stacks that have one"
            )
            yield network.place, text


@RULES.add_for_services(
    "static-address",
    Severity.WARNING,
    "Static address",
    "A task can only have a static address if its service has one task at a time, and "
    "updates stop the old task first. Then every update interrupts the service.",
    "use the service's name",
)
def _static_address(service: ServicePart) -> FoundInService:
    policies = (service.deploy.below(key) for key in ("update_config", "rollback_config"))
    is_start_first = any(policy.text("order") == "start-first" for policy in policies)
    for _, network in service.below("networks").children():
        for key in ("ipv4_address", "ipv6_address"):
            address = network.text(key)
            if address and service.is_many:
                yield network.at(key), f"{address} is not assigned: there are {service.tasks}"
            elif address and is_start_first:
                text = f"{address} is not assigned: with start-first, two tasks would need it"
                yield network.at(key), text


@RULES.add_for_services(
    "other-containers",
    Severity.ERROR,
    "Containers on this machine",
    "Containers outside the stack do not run on the nodes of its tasks.",
    "use an external network instead of links, a named volume for files",
)
def _external_links(service: ServicePart) -> FoundInService:
    for key in ("external_links", "volumes_from"):
        if service.has(key):
            yield key, f"{key} refers to containers on this machine"
