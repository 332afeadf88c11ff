"""Turns the services of a stack into services of Compose, for `plan`.

Compose gives all replicas of a service the same settings. So replicas that differ in their volumes,
host names or placeholders become a service each: ``db``, ``db-2``, ``db-3``. A ``pre_start`` step
becomes a service too, because few releases of Compose know that key.
"""

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass, replace
from typing import Literal

from cluster.model.services.timetable import schedule_of
from cluster.model.tasks.task_templates import fill, task_data
from stack.engine.payloads import Json, Service
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, SLOT_LABEL, is_anonymous
from stack.engine_api.extensions import label_json
from stack.engine_api.host_paths import may_hold_data, normal_path
from stack.engine_api.stopping import is_stopped, start_spec
from stack.engine_api.well_known import (
    EXTENSION_LABEL,
    IMAGE_LABEL,
    INTERIM_STOP_LABEL,
    MANUAL_JOB_LABEL,
    MAY_COMPLETE_LABEL,
    SCRATCH,
    VOLUME_LABEL,
)
from stack.features.migrate.departure.facts import ClusterFacts, stack_of
from stack.translate.braces import with_changed_values
from stack.translate.json_members import member_at
from stack.translate.service_to_compose import beyond_the_api

Life = Literal["serves", "once", "job", "scheduled", "stopped"]
"""When a service runs: always, at each ``up``, as a job, at its times, or not now."""


@dataclass(frozen=True)
class Replica:
    """A service of Compose, which runs `count` containers for replicas of a `service`.

    Attributes:
        name: in the compose file.
        spec: that of the service, with its placeholders filled in. It is not stopped.
        slot: the number of its first replica; 0 for a global service.
        anonymous: the entries of the slot's anonymous volumes that have data.
        keeps_host_name: its data may be filed under the host name that the cluster has given it.
        step: its number among the ``pre_start`` steps of the service; 0 if it is none.
    """

    name: str
    service: Service
    spec: Json
    life: Life
    slot: int = 1
    count: int = 1
    anonymous: tuple[Json, ...] = ()
    keeps_host_name: bool = False
    step: int = 0

    @property
    def container(self) -> Json:
        """The ``ContainerSpec``."""
        return dict(self.spec["TaskTemplate"]["ContainerSpec"])

    @property
    def mounts(self) -> list[Json]:
        """The mounts of the spec, which lack the VOLUMEs of the image."""
        return list(self.container.get("Mounts") or ())

    @property
    def settings(self) -> Json:
        """The container's settings in Stackyard's own label."""
        return dict(beyond_the_api(self.spec).get("container", {}))

    @property
    def full_name(self) -> str:
        """The name of the service in the cluster."""
        return str(self.spec["Name"])

    @property
    def short_name(self) -> str:
        """The name of the service in its stack."""
        return self.full_name.removeprefix(f"{stack_of(self.service)}_")


def replicas_of(facts: ClusterFacts, stack: str) -> list[Replica]:
    """Return the services that Compose gets for a stack; each step precedes its service."""
    services = facts.services_of(stack)
    taken = {one["Spec"]["Name"].removeprefix(f"{stack}_") for one in services}
    replicas: list[Replica] = []
    for service in services:
        first, *others = _of_service(facts, service)
        steps = _steps_of(first)
        replicas += (_named(one, f"{first.name}-pre-start-{one.step}", taken) for one in steps)
        replicas.append(first)
        replicas += (_named(one, f"{first.name}-{one.slot}", taken) for one in others)
    return replicas


def role_of(mount: Json) -> str:
    """Return whether a mounted volume is "scratch" or "shared"; "" if it is neither."""
    labels = member_at(mount, "VolumeOptions.Labels") or {}
    return str(labels.get(VOLUME_LABEL, ""))


def _of_service(facts: ClusterFacts, service: Service) -> list[Replica]:
    spec = deepcopy(service["Spec"])
    start_spec(spec)
    life = _life_of(facts, service, spec)
    name = spec["Name"].removeprefix(f"{stack_of(service)}_")
    replicas = []
    for slot in _slots_of(spec, life):
        filled = _filled(facts, service, spec, slot)
        replica = Replica(name, service, filled, life, slot)
        replica = replace(replica, anonymous=tuple(_anonymous_data(facts, replica)))
        replicas.append(replace(replica, keeps_host_name=_keeps_host_name(replica)))
    first = replicas[0]
    are_alike = all(one.spec == first.spec and not one.anonymous for one in replicas)
    if are_alike and not first.keeps_host_name and not _has_templates(facts, first):
        return [replace(first, count=len(replicas))]
    return replicas


def _life_of(facts: ClusterFacts, service: Service, started: Json) -> Life:
    spec = service["Spec"]
    labels = spec.get("Labels") or {}
    has_no_replicas = member_at(started, "Mode.Replicated.Replicas") == 0
    if schedule_of(started.get("Labels") or {}):
        return "scheduled"
    if MANUAL_JOB_LABEL in labels:
        return "job"
    if has_no_replicas or (is_stopped(spec) and INTERIM_STOP_LABEL not in labels):
        return "stopped"
    if not {"ReplicatedJob", "GlobalJob"}.isdisjoint(spec["Mode"]):
        return "job"
    condition = member_at(spec, "TaskTemplate.RestartPolicy.Condition")
    may_end = condition in {"none", "on-failure"} or MAY_COMPLETE_LABEL in labels
    has_ended = not is_stopped(spec) and not facts.has_active_task(service)
    return "once" if may_end and has_ended else "serves"


def _slots_of(spec: Json, life: Life) -> range:
    if not {"Global", "GlobalJob"}.isdisjoint(spec["Mode"]):
        return range(1)
    if life in {"job", "scheduled"}:
        return range(1, 2)
    number = member_at(spec, "Mode.Replicated.Replicas") or 1
    return range(1, number + 1)


def _filled(facts: ClusterFacts, service: Service, spec: Json, slot: int) -> Json:
    """Return a spec with the values that a replica would get on the server."""
    node = facts.node
    place = str(slot or node["ID"])
    task_id = f"{service['ID']}{place}"
    values = {
        ".Service.ID": service["ID"],
        ".Service.Name": spec["Name"],
        ".Task.ID": task_id,
        ".Task.Name": f"{spec['Name']}.{place}.{task_id}",
        ".Task.Slot": place,
        ".Node.ID": node["ID"],
        ".Node.Hostname": node["Description"]["Hostname"],
        ".Node.Platform.OS": node["Description"]["Platform"]["OS"],
        ".Node.Platform.Architecture": node["Description"]["Platform"]["Architecture"],
    }
    data = task_data(values, spec.get("Labels") or {})

    def fill_in(text: str) -> str:
        return fill(text, f"service {spec['Name']}", data)

    filled = with_changed_values(deepcopy(spec), fill_in)
    for mount in member_at(filled, "TaskTemplate.ContainerSpec.Mounts") or ():
        if mount["Type"] == "volume" and mount.get("Source"):
            mount["Source"] = fill_in(mount["Source"])
    return filled


def _anonymous_data(facts: ClusterFacts, replica: Replica) -> Iterator[Json]:
    """Yield the current entry of each anonymous volume to which a replica has written."""
    for entry in facts.volumes:
        labels = entry.get("Labels") or {}
        if not is_anonymous(entry["Name"], labels) or entry.get("Content") in {"empty", "given"}:
            continue
        if (labels[SERVICE_LABEL], labels[SLOT_LABEL]) != (replica.full_name, str(replica.slot)):
            continue
        home = facts.home_of(entry["Name"])
        if entry is home or (home is None and facts.is_here(entry)):
            yield entry


def _keeps_host_name(replica: Replica) -> bool:
    """Decide as `cluster.model.tasks.host_names` does for a task."""
    networks = replica.spec["TaskTemplate"].get("Networks") or ()
    is_on_host = any(one["Target"] == "host" for one in networks)
    has_name = replica.container.get("Hostname") or is_on_host or replica.settings.get("uts")
    has_socket = any(one.get("Source", "").endswith("/docker.sock") for one in replica.mounts)
    if has_name or has_socket or replica.life in {"job", "scheduled"}:
        return False
    return bool(replica.anonymous) or any(map(_may_have_data, replica.mounts))


def _may_have_data(mount: Json) -> bool:
    if mount.get("ReadOnly") or not mount.get("Source"):
        return False
    if mount["Type"] == "bind":
        return may_hold_data(normal_path(mount["Source"]))
    return mount["Type"] == "volume" and role_of(mount) != SCRATCH


def _has_templates(facts: ClusterFacts, replica: Replica) -> bool:
    secrets = (one["SecretID"] for one in replica.container.get("Secrets") or ())
    configs = (one["ConfigID"] for one in replica.container.get("Configs") or ())
    return not facts.templates.isdisjoint([*secrets, *configs])


def _steps_of(replica: Replica) -> Iterator[Replica]:
    """Yield the ``pre_start`` steps of a service, as `cluster.model.tasks.hooks` makes them."""
    document = beyond_the_api(replica.spec)
    for number, step in enumerate(document.get("pre_start", ()), 1):
        spec = deepcopy(replica.spec)
        changes = step.get("template", {})
        template = spec["TaskTemplate"]
        container = template["ContainerSpec"] | changes.get("ContainerSpec", {})
        variables = (f"{name}={value}" for name, value in step.get("environment", {}).items())
        container["Env"] = [*(container.get("Env") or ()), *variables]
        container["Healthcheck"] = {"Test": ["NONE"]}
        template |= changes
        template["ContainerSpec"] = {key: one for key, one in container.items() if one is not None}
        own = {"container": step.get("container", {}), "depends_on": document.get("depends_on", {})}
        spec["Labels"] = {**spec["Labels"], EXTENSION_LABEL: label_json(own)}
        if "Image" in changes.get("ContainerSpec", {}):
            spec["Labels"].pop(IMAGE_LABEL, None)
        spec.pop("EndpointSpec", None)
        life: Life = "once" if replica.life in {"serves", "once"} else replica.life
        yield replace(replica, spec=spec, life=life, count=1, keeps_host_name=False, step=number)


def _named(replica: Replica, wanted: str, taken: set[str]) -> Replica:
    """Return a replica with a name that no other has, and add that name to `taken`."""
    name = wanted
    while name in taken:
        name += "-x"
    taken.add(name)
    return replace(replica, name=name)
