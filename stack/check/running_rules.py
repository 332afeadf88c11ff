"""Defines the rules of ``stack check`` about images, restarts and placement."""

from collections.abc import Iterator

from stack.check.project import KeyLocation, Project, ServicePart
from stack.check.rule import Found, FoundInService, RuleTable, Severity
from stack.compose.builds import GIVE_OWN_IMAGE, conflicting_builds
from stack.compose.normalise import with_image_names
from stack.compose.tree import EMPTY

RULES = RuleTable()


@RULES.add(
    "build-conflict",
    Severity.ERROR,
    "Different builds with one image name",
    "A name stands for one image, so one service would run the other's code. Builds are refused.",
    GIVE_OWN_IMAGE,
    in_deploy=True,
)
def _build_conflict(project: Project) -> Found:
    root = project.root.node
    for service, mark, problem in conflicting_builds(with_image_names(root, root.text_at("name"))):
        yield KeyLocation(f"services.{service}.build", mark), problem


@RULES.add(
    "image-latest",
    Severity.NOTE,
    "Image without a version",
    "Each deployment pulls what the tag refers to at that time, even if the file is unchanged. "
    "A database keeps its image, but only within its stack.",
    "add a version tag, such as postgres:17.2",
)
def _image_latest(project: Project) -> Found:
    for service in project.services:
        image = service.text("image")
        tag = image.rsplit("/", 1)[-1].partition(":")[2]
        is_built = project.build_of(service).node is not EMPTY
        if not image or "@" in image or tag not in {"", "latest"} or is_built:
            continue
        effect = "the next deployment may pull a different version"
        if service.is_database:  # deployments keep the image with which it has served
            effect = "a new stack may get a version that cannot read the backups of this one"
        yield service.at("image"), f"{image} has no version tag: {effect}"


@RULES.add_for_services(
    "pull-policy",
    Severity.WARNING,
    "Images that are not pulled",
    "A new node has no images.",
    "use pull_policy: missing",
)
def _pull_policy(service: ServicePart) -> FoundInService:
    policy = service.text("pull_policy")
    if policy in {"never", "build"} and service.has("build"):
        return
    if policy == "never":
        yield "pull_policy", "the image must be loaded on every node manually"


@RULES.add_for_services(
    "restart",
    Severity.NOTE,
    "Two restart policies",
    "deploy.restart_policy overrides restart.",
    "remove one of the two",
)
def _restart(service: ServicePart) -> FoundInService:
    if service.has("restart") and service.deploy.has("restart_policy"):
        yield "restart", "no effect: deploy.restart_policy overrides it"


@RULES.add_for_services(
    "restart-schedule",
    Severity.WARNING,
    "Cron job that restarts forever",
    "While a failed run is being retried, all later runs are skipped.",
    "remove restart, or limit the attempts with restart: on-failure:3",
    in_deploy=True,
)
def _endless_run(service: ServicePart) -> FoundInService:
    applies = service.below("x-stack").has("schedule") and not service.deploy.has("restart_policy")
    if applies and service.text("restart") in {"always", "unless-stopped"}:
        yield "restart", f"a run of {service.name} that fails is repeated without end"


@RULES.add_for_services(
    "hostname",
    Severity.WARNING,
    "Same host name for several tasks",
    "Programs that look up their peers by host name find only themselves.",
    "unless the program files its data under that name, use hostname: 'web-{{.Task.Slot}}'",
)
def _hostname(service: ServicePart) -> FoundInService:
    name = service.text("hostname")
    if name and service.is_many and "{{" not in name:
        yield "hostname", f"{service.tasks} have the same host name {name}"


@RULES.add_for_services(
    "hostname-service",
    Severity.WARNING,
    "Host name equals service name",
    "Docker Engine resolves the host names of its own containers before the cluster does. "
    "Containers on the same node get the address of one task instead of the service's, and "
    "keep it after the next update.",
    "unless the program files its data under that name, use hostname: 'web-{{.Task.Slot}}'",
    in_deploy=True,
)
def _hostname_of_service(service: ServicePart) -> FoundInService:
    name = service.text("hostname")
    # With one task it works as in Compose, and it is how users protect the data of RabbitMQ.
    if service.is_many and name.lower() == service.name.lower():
        text = f"on nodes with a task of {service.name} this name resolves to that task only"
        yield "hostname", text


@RULES.add_for_services(
    "mac-address",
    Severity.WARNING,
    "Same MAC address for several tasks",
    "Two tasks on the same node would conflict.",
    "remove mac_address, or run one task",
    in_deploy=True,
)
def _mac_address(service: ServicePart) -> FoundInService:
    if service.has("mac_address") and service.is_many:
        yield "mac_address", f"{service.tasks} have the same MAC address"


@RULES.add(
    "replicas",
    Severity.ERROR,
    "More tasks than the nodes can run",
    "Tasks without a suitable node stay pending. Only checked with --nodes.",
    "use fewer replicas, raise max_replicas_per_node, or use mode: global",
    in_deploy=True,
)
def _replicas(project: Project) -> Found:
    for service in project.services:
        if service.is_global or not project.nodes:
            continue
        most = service.most_per_node
        why = "host ports" if any(service.host_ports()) else "max_replicas_per_node"
        if most and service.replicas > most * project.nodes:
            each = f"at most {most} per node ({why})"
            text = f"{service.replicas} tasks do not fit on a cluster of {project.nodes}: {each}"
            yield service.deploy.at("replicas"), text


@RULES.add_for_services(
    "node-access",
    Severity.WARNING,
    "Access to the node",
    "The container gets access to the node that runs the task, whichever that is.",
    "remove it, or restrict the service to some nodes with constraints",
)
def _node_access(service: ServicePart) -> FoundInService:
    for key, access in _node_accesses(service):
        yield key, f"{access}; nodes can forbid it (stackd --forbid)"


def _node_accesses(service: ServicePart) -> Iterator[tuple[str, str]]:
    """Yield each key that gives a container access to its node, with a sentence about it."""
    if service.is_true("privileged"):
        yield "privileged", "the container has root access to its node"
    for key in ("devices", "device_cgroup_rules"):
        if service.has(key) and not service.is_pinned:
            yield key, "every node that may run a task needs the devices"
    if service.has("gpus"):
        yield "gpus", "tasks need nodes that advertise GPUs (stackd --generic-resource gpu=2)"
    for key in ("pid", "ipc", "uts", "userns_mode", "network_mode"):
        if service.text(key) == "host":
            yield key, "the container shares a namespace with its node"
