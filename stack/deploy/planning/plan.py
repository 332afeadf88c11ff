"""Plans a deployment: the steps that bring the cluster from its state to the described stack.

Equal states give equal plans.  `stack_reader` reads the state, `apply` sends the steps.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple, cast

import msgspec

from stack.deploy.events import Action, Kind, ObjectEvent
from stack.deploy.planning.file_versions import (
    base_of,
    is_version_of,
    rename_credential_spec,
    with_versions,
)
from stack.deploy.planning.step_images import with_running_images
from stack.engine.payloads import FileKind, Json, Named, Service, mounts_of
from stack.engine_api.extensions import dependencies_of, routes_of
from stack.engine_api.host_paths import may_hold_data, normal_path
from stack.engine_api.port_limits import PortPolicy
from stack.engine_api.project_files import archived_paths
from stack.engine_api.stopping import start_spec
from stack.engine_api.well_known import EXTENSION_LABEL, MAY_COMPLETE_LABEL, NAMESPACE_LABEL
from stack.translate.braces import with_running_templates
from stack.translate.declared_networks import with_policies
from stack.translate.json_members import member_at, plain
from stack.translate.object_names import full_image, pinned_image
from stack.translate.stack_spec import FirstFill, StackSpec


class ObservedStack(msgspec.Struct, frozen=True):
    """The objects of a stack in the cluster by name, and the external ones that it uses."""

    services: Mapping[str, Service]
    network_ids: Mapping[str, str]
    secrets: Mapping[str, Named] = {}
    configs: Mapping[str, Named] = {}
    own_networks: frozenset[str] = frozenset()  # names of those that are labelled as the stack's
    given_up: frozenset[str] = frozenset()  # IDs of services whose last attempt failed
    resumable: frozenset[str] = frozenset()  # IDs of services whose paused update may go on
    completed: frozenset[str] = frozenset()  # IDs of services that have run to their end
    unchangeable: tuple[str, ...] = ()  # a sentence for each setting that cannot follow the file
    other_volumes: tuple[str, ...] = ()  # the same for volumes; the server may refuse those
    unfilled: tuple[FirstFill, ...] = ()  # first fills whose volumes the cluster seems to lack
    changed_policies: Mapping[str, PortPolicy] = {}  # the file's, of networks that have others

    @property
    def names(self) -> dict[str, str]:
        """The names that networks, secrets and configs have now, by ID."""
        files = (*self.secrets.values(), *self.configs.values())
        networks = {network_id: name for name, network_id in self.network_ids.items()}
        return {**networks, **{item["ID"]: item["Spec"]["Name"] for item in files}}


class Comparable(NamedTuple):
    """A spec without defaults and empty members, and the names of its mode, which may be empty."""

    spec: Json
    mode_names: tuple[str, ...]


class Step(msgspec.Struct, frozen=True):
    """What to do with one object; of secrets and configs only labels are updated.

    `request` is what is sent to create or update it, `current` the object as it was read.
    """

    action: Action
    kind: Kind
    name: str
    request: Json = {}
    current: Mapping[str, Any] = {}

    @property
    def object_id(self) -> str:
        """The object's ID, "" before it is created."""
        return str(self.current.get("ID", ""))

    @property
    def event(self) -> ObjectEvent:
        """The event that says that the step begins."""
        paths = self.paths or msgspec.UNSET
        return ObjectEvent(
            action=self.action, kind=self.kind, name=self.name, id=self.object_id, paths=paths
        )

    @property
    def paths(self) -> tuple[str, ...]:
        """The paths of the project in it, if it is a secret with an archive."""
        spec = self.request or self.current.get("Spec") or {}
        return archived_paths(spec.get("Labels")) if self.kind == "secret" else ()


def make_plan(wanted: StackSpec, observed: ObservedStack, *, prune: bool) -> list[Step]:
    """Return the steps: networks, secrets, configs, services (see `in_order`), removals.

    With `prune` objects with the stack's label that the file does not name are removed.
    """
    wanted = with_versions(wanted, observed.secrets, observed.configs)
    steps = [
        Step("create", "network", request["Name"], request)
        for request in wanted.networks
        if request["Name"] not in observed.network_ids
    ]
    steps += _file_steps("secret", wanted.secrets, observed.secrets)
    steps += _file_steps("config", wanted.configs, observed.configs)
    names = observed.names
    policies = observed.changed_policies
    specs = [
        with_policies(spec, policies) if member_at(spec, "EndpointSpec.Ports") else spec
        for spec in wanted.services
    ]
    for spec in in_order(specs):
        current = observed.services.get(spec["Name"])
        if wanted.keeps_existing and current is not None:
            steps.append(_start_step(current, spec["Mode"], names))
        elif spec["Name"] in wanted.recreated and current is not None:
            steps.append(_forced_step(current, spec))
        else:
            steps.append(_service_step(spec, observed, names))
    if wanted.keeps_existing:  # new versions of files are only for the services that are created
        used = _words([step.request for step in steps if step.kind == "service"])
        steps = [one for one in steps if one.kind in ("service", "network") or one.name in used]
    if prune:
        kept = _kept_names(wanted, observed)
        steps += (one for one in _removals(wanted, observed) if one.name not in kept[one.kind])
    return steps


def _start_step(current: Service, mode: Json, names: Mapping[str, str]) -> Step:
    """Return the step that only starts a service, with the replicas of `mode`."""
    spec = plain(current["Spec"])
    start_spec(spec)
    if mode.keys() == spec["Mode"].keys():
        spec["Mode"] = mode
    if comparable(current["Spec"], names) == comparable(spec, names):
        return Step("keep", "service", spec["Name"], current=current)
    return Step("update", "service", spec["Name"], spec, current)


def _forced_step(current: Service, spec: Json) -> Step:
    """Return the step that updates a service and replaces its tasks, whatever has changed."""
    spec = updated_spec(current, spec)
    spec["TaskTemplate"]["ForceUpdate"] += 1
    return Step("update", "service", spec["Name"], spec, current)


def only_restarted(steps: Iterable[Step], names: Mapping[str, str]) -> Iterator[str]:
    """Yield the services whose steps do nothing but force an update."""
    for step in steps:
        if (step.kind, step.action) != ("service", "update"):
            continue
        running = step.current["Spec"]
        unforced = updated_spec(cast("Service", step.current), step.request)
        if comparable(running, names) == comparable(unforced, names):
            yield step.name


def _kept_names(wanted: StackSpec, observed: ObservedStack) -> Mapping[str, set[str]]:
    """Return by kind what a prune must leave: services that stay as they are, and what they use."""
    services = set(wanted.disabled) if wanted.keeps_disabled else set()
    if wanted.keeps_existing:
        services.update(spec["Name"] for spec in wanted.services)
    specs = [one["Spec"] for name, one in observed.services.items() if name in services]
    words = _words(specs)
    used = words | {name for object_id, name in observed.names.items() if object_id in words}
    return {"service": services, "secret": used, "config": used, "network": used}


def _words(specs: list[Json]) -> set[str]:
    """Return all that may be a name or ID in specs; pre_start steps name objects inside a label."""
    return set(re.findall(r"[\w.-]+", str(specs)))


def _removals(wanted: StackSpec, observed: ObservedStack) -> Iterator[Step]:
    """Yield what the file does not name; old versions of secrets and configs that it names stay."""
    kept = {spec["Name"] for spec in wanted.services}
    for name, service in sorted(observed.services.items()):
        if name not in kept:
            yield Step("remove", "service", name, current=service)
    yield from _surplus_files(
        "secret", observed.secrets, wanted.secrets, wanted.external_secrets, wanted.name
    )
    yield from _surplus_files(
        "config", observed.configs, wanted.configs, wanted.external_configs, wanted.name
    )
    networks = {request["Name"] for request in wanted.networks}
    for name in sorted(observed.own_networks - networks - {*wanted.external_networks}):
        yield Step("remove", "network", name, current={"ID": observed.network_ids[name]})


def _surplus_files(
    kind: FileKind,
    files: Mapping[str, Named],
    requests: Iterable[Json],
    external: Iterable[str],
    stack: str,
) -> Iterator[Step]:
    """Yield the removals of the stack's secrets or configs that are no version of a named one."""
    named = {*map(base_of, requests), *external}
    for name, item in sorted(files.items()):
        labels = item["Spec"].get("Labels") or {}
        is_own = labels.get(NAMESPACE_LABEL) == stack
        is_archive = bool(archived_paths(labels))  # the cluster removes those
        if is_own and not is_archive and not any(is_version_of(item, base) for base in named):
            yield Step("remove", kind, name, current=item)


def services_to_remove_first(steps: Iterable[Step], removals: Iterable[Step]) -> frozenset[str]:
    """Return IDs of removed services whose published ports new or updated ones need."""
    wanted = {port for step in steps for port in _published_addresses(step.request)}
    return frozenset(
        one.object_id
        for one in removals
        if one.kind == "service" and wanted & _published_addresses(one.current["Spec"])
    )


def outgoing_services(steps: Iterable[Step], removals: Iterable[Step]) -> frozenset[str]:
    """Return the IDs of removed services that can serve their ports until their successors run.

    A successor is a service that publishes the same port or domain. The two cannot run side by side
    if both need the same port of a node, fixed address or writable storage.
    """
    specs = [step.request for step in steps if step.kind == "service"]
    found = set()
    for removal in removals:
        if removal.kind != "service":
            continue
        old = removal.current["Spec"]
        successors = [new for new in specs if _published_addresses(new) & _published_addresses(old)]
        if successors and not any(_exclude_each_other(old, new) for new in successors):
            found.add(removal.object_id)
    return frozenset(found)


def _exclude_each_other(old: Json, new: Json) -> bool:
    shared = _published_addresses(old) & _published_addresses(new)
    on_nodes = _published_addresses(old, "host") | _published_addresses(new, "host")
    return bool(shared & on_nodes or _exclusive(old) & _exclusive(new))


def _exclusive(spec: Json) -> set[str]:
    """Return the volumes and paths that a service writes to, and its fixed addresses."""
    label = (spec.get("Labels") or {}).get(EXTENSION_LABEL, "")
    return written_storage(spec) | set(re.findall(r'"ipv[46]_address": ?"([^"]+)"', label))


def written_storage(spec: Json) -> set[str]:
    """Return the volumes that a service writes to, and those host paths that may hold data."""
    mounts = mounts_of(spec)
    sources = (one["Source"] for one in mounts if one.get("Source") and not one.get("ReadOnly"))
    return {one for one in sources if not one.startswith("/") or may_hold_data(normal_path(one))}


def _published_addresses(spec: Json, mode: str = "") -> set[tuple[int, str]]:
    """Return a service's published ports with their protocols, and its domains as port 0.

    With `mode`, only the ports with that publish mode are returned.
    """
    routes = () if mode else routes_of(spec.get("Labels") or {})
    found = {(0, route.address) for route in routes}
    for port in (spec.get("EndpointSpec") or {}).get("Ports") or ():
        has_mode = not mode or port.get("PublishMode") == mode
        if port.get("PublishedPort") and has_mode:
            found.add((port["PublishedPort"], port.get("Protocol", "tcp")))
    return found


def _file_steps(
    kind: FileKind, wanted: Iterable[Json], observed: Mapping[str, Named]
) -> Iterator[Step]:
    for request in wanted:
        current = observed.get(request["Name"])
        if current is None:
            yield Step("create", kind, request["Name"], request)
        elif (current["Spec"].get("Labels") or {}) != request["Labels"]:
            yield Step("update", kind, request["Name"], request, current)


def _service_step(spec: Json, observed: ObservedStack, names: Mapping[str, str]) -> Step:
    """Return the step that creates, updates or keeps a service.

    A service whose tasks failed and are not retried is updated even if its spec is unchanged. If
    its task template is unchanged, the update is forced. A changed template needs no force: it
    makes new tasks anyway, or it is that of an earlier spec whose tasks still run.
    """
    name = spec["Name"]
    current = observed.services.get(name)
    if current is None:
        return Step("create", "service", name, spec)
    spec = updated_spec(current, spec)
    if current["ID"] in observed.given_up:
        if task_settings(current["Spec"], names) == task_settings(spec, names):
            spec["TaskTemplate"]["ForceUpdate"] += 1
    elif comparable(current["Spec"], names) == comparable(spec, names):
        if current["ID"] in observed.resumable:  # the same spec ends the pause, and keeps the tasks
            return Step("update", "service", name, spec, current)
        return Step("keep", "service", name, current=current)
    return Step("update", "service", name, spec, current)


def task_settings(spec: Json, names: Mapping[str, str]) -> Comparable:
    """Normalize the task template without its placement, which can change without new tasks."""
    template = spec.get("TaskTemplate") or {}
    return comparable({"TaskTemplate": {**template, "Placement": {}}}, names)


def in_order(specs: Iterable[Json], names: Iterable[str] = ()) -> list[Json]:
    """Sort services: dependencies first, otherwise in the order of the file.

    So a service never starts because its dependency still runs with the old spec. With `names`
    only these services and their dependencies are returned.
    """
    by_name = {spec["Name"]: spec for spec in specs}
    ordered: dict[str, Json] = {}
    for name in names or by_name:
        pending = [name]
        while pending:
            last = pending[-1]
            missing = [
                other
                for other in dependencies_of(by_name[last].get("Labels") or {})
                if other in by_name and other not in ordered and other not in pending
            ]
            if missing:
                pending.append(missing[0])
            else:
                ordered[last] = by_name[last]
                pending.pop()
    return list(ordered.values())


def updated_spec(current: Service, spec: Json) -> Json:
    """The wanted spec with what an update must carry over from the running one.

    That is the counter of forced updates, and the image as the running spec spells it, with the
    digest that was pinned when the same image was deployed: without them an unchanged file would
    restart tasks.
    """
    spec = with_running_templates(plain(spec), current["Spec"])
    _drop_may_complete_label(spec, current["Spec"])
    template = current["Spec"].get("TaskTemplate", {})
    spec["TaskTemplate"]["ForceUpdate"] = template.get("ForceUpdate", 0)
    running = template.get("ContainerSpec", {}).get("Image", "")
    image = spec["TaskTemplate"]["ContainerSpec"]["Image"]
    pinned = pinned_image(image, running.partition("@")[2])
    # by full names: a stored spec may have "docker.io/library/redis:8" as it was written
    if full_image(running) == full_image(image):
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = running
    elif "@" not in image and full_image(running) == full_image(pinned):
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = running
        if "Platforms" in template.get("Placement", {}):
            placement = spec["TaskTemplate"]["Placement"]
            placement.setdefault("Platforms", template["Placement"]["Platforms"])
    return with_running_images(spec, current["Spec"])


def _drop_may_complete_label(wanted: Json, running: Json) -> None:
    """Remove `MAY_COMPLETE_LABEL` from `wanted` if the running service must keep restarting.

    A service whose file says nothing of restarts gets the label, and is then not restarted after a
    successful exit. A stored service without the label, such as one of Docker's client, is
    restarted after every exit, and may rely on that. So the label stays only if the running spec
    has it, or if this update removes a restart policy.
    """
    had_policy = bool(running.get("TaskTemplate", {}).get("RestartPolicy"))
    has_policy = bool(wanted.get("TaskTemplate", {}).get("RestartPolicy"))
    had_label = MAY_COMPLETE_LABEL in (running.get("Labels") or {})
    gives_up_policy = had_policy and not has_policy
    if not had_label and not gives_up_policy:
        wanted.get("Labels", {}).pop(MAY_COMPLETE_LABEL, None)


# Where false or zero says something else than absent does.
_MEANINGFUL_ZEROS = {
    "Init",
    "Replicas",
    "StopGracePeriod",
    "Delay",
    "Parallelism",
    "MaxConcurrent",
    "TotalCompletions",
}


def comparable(spec: Json, names: Mapping[str, str]) -> Comparable:
    """Normalize a service spec, so that specs with the same meaning are equal.

    Servers add defaults, and store IDs of networks, secrets and configs; both are undone here.
    Secrets and configs are compared by name, as new content gets a new name.  A spec that was
    restored by a rollback may have their former names; `names` has the present ones by ID.
    """
    spec = plain(spec)
    _normalize_task_template(spec, names)
    _fill_in_defaults(spec)
    mode_names = tuple(spec.get("Mode") or {})  # a global mode is empty, and would be dropped
    return Comparable(_without_empty(spec), mode_names)


def _normalize_task_template(spec: Json, names: Mapping[str, str]) -> None:
    """Drop what servers add, replace IDs by names, and sort lists whose order means nothing."""
    template = spec.get("TaskTemplate") or {}
    container = template.get("ContainerSpec") or {}
    if container.get("Isolation") == "default":
        del container["Isolation"]
    if template.get("Runtime") == "container":
        del template["Runtime"]
    for kind in ("Secret", "Config"):
        references = container.get(f"{kind}s") or []
        for reference in references:
            name = names.get(reference.pop(f"{kind}ID", ""), reference[f"{kind}Name"])
            reference[f"{kind}Name"] = name
        container[f"{kind}s"] = sorted(references, key=lambda one: json.dumps(one, sort_keys=True))
    rename_credential_spec(spec, names)
    container["Hosts"] = sorted(container.get("Hosts") or [])  # the file may give a map
    attachments = template.get("Networks") or spec.pop("Networks", None) or []
    for attachment in attachments:
        attachment["Target"] = names.get(attachment["Target"], attachment["Target"])
        attachment["Aliases"] = sorted(attachment.get("Aliases") or [])
    template["Networks"] = sorted(attachments, key=lambda attachment: str(attachment["Target"]))


def _fill_in_defaults(spec: Json) -> None:
    """Write out the values that a server assumes where a spec has none."""
    mode = spec.get("Mode") or {}
    if mode.get("Replicated") is not None:
        mode["Replicated"].setdefault("Replicas", 1)
    if mode.get("ReplicatedJob") is not None:
        job = mode["ReplicatedJob"]
        job.setdefault("MaxConcurrent", 1)
        job.setdefault("TotalCompletions", job["MaxConcurrent"])
    for name in ("UpdateConfig", "RollbackConfig"):
        if spec.get(name):
            spec[name]["FailureAction"] = spec[name].get("FailureAction") or "pause"
            if not routes_of(spec.get("Labels") or {}):  # with a domain, the leader chooses
                spec[name]["Order"] = spec[name].get("Order") or "stop-first"
            spec[name]["Delay"] = spec[name].get("Delay") or 0
    if policy := (spec.get("TaskTemplate") or {}).get("RestartPolicy"):
        policy["Condition"] = policy.get("Condition") or "any"
    endpoint = spec.get("EndpointSpec") or {}
    endpoint["Mode"] = endpoint.get("Mode") or "vip"
    for port in endpoint.get("Ports") or []:
        port["Protocol"] = port.get("Protocol") or "tcp"
        port["PublishMode"] = port.get("PublishMode") or "ingress"
    spec["EndpointSpec"] = endpoint


def _without_empty(value: Any) -> Any:
    if isinstance(value, dict):
        cleaned = {name: _without_empty(member) for name, member in value.items()}
        return {
            name: member
            for name, member in cleaned.items()
            if member or (name in _MEANINGFUL_ZEROS and isinstance(member, int | float))
        }
    if isinstance(value, list):
        return list(map(_without_empty, value))
    return value
