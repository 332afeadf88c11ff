"""Lists what keeps stacks from returning to Compose without a loss, each with its way out."""

from collections.abc import Collection, Iterator, Sequence

from stack.engine_api import proxy
from stack.engine_api.previews import PREVIEW_LABEL
from stack.engine_api.releases import is_older
from stack.engine_api.wording import format_size
from stack.features.migrate.departure.facts import ClusterFacts, ServerFacts, node_names, stack_of
from stack.features.migrate.departure.plan import StackPlan, attachments_of
from stack.features.migrate.departure.storage import Storage
from stack.features.migrate.plan import is_device_of_host
from stack.translate.json_members import member_at
from stack.version import VERSION


def unfit_stacks(facts: ClusterFacts, stacks: Collection[str]) -> Iterator[str]:
    """Yield a line for each name that is not that of a user's lasting stack."""
    for stack in stacks:
        if not facts.services_of(stack):
            yield f"the cluster has no stack {stack}: 'stack ls' shows the names"
        elif stack == proxy.STACK:
            yield f"{stack} is the built-in reverse proxy, which needs the cluster: leave it out"
        elif is_preview(facts, stack):
            yield f"{stack} is a preview, whose data the cluster deletes: leave it out"


def is_preview(facts: ClusterFacts, stack: str) -> bool:
    """Whether a stack is a preview."""
    return any(PREVIEW_LABEL in one["Spec"]["Labels"] for one in facts.services_of(stack))


def obstacles(plans: Sequence[StackPlan], server: ServerFacts) -> list[str]:
    """Return the obstacles of the stacks that return together."""
    facts = plans[0].facts
    lines = list(_of_server(plans, server))
    for plan in plans:
        lines += _of_project(plan, server)
        lines += _of_host_paths(plan, server)
        lines += (line for one in plan.storage.values() for line in _of_storage(facts, one))
        lines += _of_platforms(plan)
        lines += _of_other_services(plan, {one.stack for one in plans})
    return list(dict.fromkeys(lines))


def copied_bytes(plan: StackPlan) -> int:
    """Return the size of the volumes that are copied into a project's directory."""
    copied = (one for one in plan.storage.values() if one.kind == "copied")
    return sum(one.home.get("Size", 0) for one in copied if one.home)


def _of_server(plans: Sequence[StackPlan], server: ServerFacts) -> Iterator[str]:
    facts = plans[0].facts
    name = facts.server
    if facts.node["Status"]["State"] != "ready":
        yield f"node {name} is down: see 'stack cluster doctor'"
    if facts.node["Spec"].get("Availability", "active") != "active":
        yield f"{name} takes no tasks: run 'stack node update --availability active {name}'"
    # The server's release writes the project, which must be the one that this client announces.
    release = (facts.node.get("Description") or {}).get("StackdVersion", "").partition(".dev")[0]
    if release and is_older(release, VERSION.removesuffix(".dev")):
        yield (
            f"{name} runs {release}, which is older than this command: run 'stack cluster upgrade',"
            " or use the client of that release"
        )
    if not server.has_compose:
        yield (
            f"'docker compose' does not work on {name}: install Compose 2 or newer there, as"
            " https://docs.docker.com/compose/install/linux/ describes"
        )
    needed_bytes = sum(map(copied_bytes, plans))
    if needed_bytes > server.free_bytes:
        yield (
            f"the disk of {plans[0].directory} has {format_size(server.free_bytes)} free, and the"
            f" mounted paths need {format_size(needed_bytes)}: make room, or choose another disk"
            " with --directory"
        )


def _of_project(plan: StackPlan, server: ServerFacts) -> Iterator[str]:
    name = plan.facts.server
    if plan.directory in server.occupied:
        yield f"{plan.directory} on {name} is not empty: move it away, or give another --directory"
    if plan.stack in server.projects:
        yield (
            f"{name} has containers of a Compose project {plan.stack}: remove them there with"
            f" 'docker compose -p {plan.stack} down', without -v"
        )
    if complaint := server.complaints.get(plan.stack):
        yield (
            f"Compose on {name} refuses the file for {plan.stack} ({complaint}): install a newer"
            " Compose, or deploy the stack without that setting"
        )


def _of_host_paths(plan: StackPlan, server: ServerFacts) -> Iterator[str]:
    facts = plan.facts
    own = {replica.full_name for replica in plan.replicas}
    elsewhere = [
        one for one in facts.paths if not facts.is_here(one) and own.intersection(one["Services"])
    ]
    for path in elsewhere:
        yield (
            f"{path['Name']} on {path['Node']} has data of {', '.join(path['Services'])}, and is"
            f" not moved: stop what writes to it, copy it to {facts.server}, and run 'stack volume"
            f" use {path['Name']} {facts.server}'"
        )
    named = {one["Name"] for one in elsewhere}
    for source in sorted(plan.host_paths() - server.existing - named):
        yield f"{plan.stack} mounts {source}, which {facts.server} does not have: copy it there"


def _of_storage(facts: ClusterFacts, storage: Storage) -> Iterator[str]:
    name = storage.volume
    home = storage.home
    if home is not None and (home.get("IsMissing") or home.get("NodeState") != "ready"):
        yield (
            f"the data of volume {name} is on {home['Node']}, which is down or has lost it: bring"
            f" it back, or run 'stack backup restore {name}'"
        )
    elif home is not None and home.get("IsInDoubt"):
        yield f"the node with the newest data of {name} is not known: see 'stack cluster doctor'"
    elif home is None and storage.left:
        yield (
            f"each node has its own volume {name}, and {facts.server} has none: scale its"
            f" service to 1, and choose among {node_names(storage.left)} with 'stack volume use"
            f" {name} NODE'"
        )
    entries = facts.entries_of(name)
    for entry in entries if not any(map(facts.is_here, entries)) else ():
        device = (entry.get("Options") or {}).get("device", "")
        if is_device_of_host(device):
            yield (
                f"volume {name} is {device} on {entry['Node']}, and is not moved: return to Compose"
                " on that server, or put the data into a volume without a device"
            )


def _of_platforms(plan: StackPlan) -> Iterator[str]:
    own = _architecture(plan.facts.node["Description"]["Platform"])
    for replica in plan.replicas:
        platforms = member_at(replica.spec, "TaskTemplate.Placement.Platforms") or ()
        if platforms and {own, ""}.isdisjoint(map(_architecture, platforms)):
            yield (
                f"the image of {replica.full_name} does not run on the processor of"
                f" {plan.facts.server}: choose another server, or deploy an image for {own}"
            )


def _architecture(platform: dict[str, str]) -> str:
    name = platform.get("Architecture", "")
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(name, name)


def _of_other_services(plan: StackPlan, returning: Collection[str]) -> Iterator[str]:
    """Yield a line for each service that stays in the cluster, and shares with a stack."""
    facts = plan.facts
    joined = (network for one in plan.replicas for network, _ in plan.networks_of(one))
    networks = {one["Id"]: f"the network {one['Name']}" for one in joined}
    for service in facts.services:
        if stack_of(service) in returning:
            continue
        name = service["Spec"]["Name"]
        targets = (one["Target"] for one in attachments_of(service["Spec"]))
        shared = [networks[target] for target in targets if target in networks]
        used = {one["Name"] for one in facts.volumes if name in one["Services"]}
        shared += (f"the volume {volume}" for volume in sorted(used & plan.storage.keys()))
        if shared:
            remedy = f"name {stack_of(service)} too" if stack_of(service) else "remove the service"
            yield (
                f"{name} stays in the cluster, and shares {' and '.join(shared)} with {plan.stack}:"
                f" {remedy}, or deploy it without that"
            )
