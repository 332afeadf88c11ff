"""Lists what a migration would lose or break, each with its way out.

``stack migrate`` changes nothing while there is such an obstacle. The user's machine looks for them
first, and the process on the server looks again.
"""

from collections.abc import Iterator
from typing import Final

from stack.compose.types import Service
from stack.engine_api.host_paths import is_within
from stack.engine_api.wording import counted, name_some
from stack.features.migrate.containers import Container
from stack.features.migrate.differences import differences, file_targets
from stack.features.migrate.facts import Facts
from stack.project_files.uses import has_replicas
from stack.translate.object_names import full_name, is_predefined

_MOST_NAMED: Final = 5

_TRANSIENT_PLACES: Final = (
    *("/tmp", "/var/tmp", "/run", "/var/run", "/var/lock", "/dev"),  # noqa: S108
    *("/var/cache", "/var/log", "/etc/ld.so.cache"),
    "/etc/nginx/conf.d/default.conf",  # the official image rewrites it at each start
)
_TRANSIENT_NAMES: Final = frozenset({"__pycache__", ".cache"})
_TRANSIENT_ENDINGS: Final = (".pid", ".pyc")


def obstacles(facts: Facts, *, discards_files: bool) -> list[str]:
    """Return a line for each obstacle; with `discards_files`, files outside volumes are none."""
    found = [*_of_unknown_containers(facts)]
    for service in facts.services:
        found += _of_containers(facts, service)
        found += _of_volumes(facts, service)
        found += _of_networks(facts, service)
    if not discards_files:
        found += (
            f"{text}: mount a volume there and put the files into it ('docker cp'), or add"
            " --discard-files"
            for text in files_outside_volumes(facts)
        )
    found += map(_of_starter, facts.starters)
    return list(dict.fromkeys(found))


def files_outside_volumes(facts: Facts) -> Iterator[str]:
    """Yield a sentence for each container with files that the cluster's container will lack."""
    for service in facts.services:
        for container in facts.containers_of(service.name):
            given = {*file_targets(service), *(one.target for one in container.mounts)}
            written = facts.written.get(container.id, ())
            if lost := [path for path in written if not _is_dispensable(path, given)]:
                yield (
                    f"container {container.name} has written {name_some(lost, _MOST_NAMED)}"
                    " outside of its volumes"
                )


def _is_dispensable(path: str, given: set[str]) -> bool:
    """Whether a file is temporary, or lies at one of the `given` places of mounts."""
    if any(is_within(path, place) for place in (*_TRANSIENT_PLACES, *given)):
        return True
    return path.endswith(_TRANSIENT_ENDINGS) or not _TRANSIENT_NAMES.isdisjoint(path.split("/"))


def _of_unknown_containers(facts: Facts) -> Iterator[str]:
    known = {one.name for one in facts.compose.services}
    for container in (one for one in facts.containers if one.is_live):
        if container.is_one_off:
            yield (
                f"container {container.name} of 'docker compose run' still runs: wait for it, or"
                " stop it"
            )
        elif container.service not in known:
            yield (
                f"container {container.name} runs the service {container.service}, which is not in"
                " the compose files: add the service, or stop the container"
            )


def _of_containers(facts: Facts, service: Service) -> Iterator[str]:
    key = f"services.{service.name}"
    containers = facts.containers_of(service.name)
    if not containers:
        yield f"{key} has no container, and others depend on it: run 'docker compose up -d'"
        return
    replicas = 1 if service.deploy.replicas is None else service.deploy.replicas
    if replicas != len(containers):
        yield (
            f"{key} has {counted(len(containers), 'container')}, and the files ask for {replicas}:"
            f" write deploy: {{replicas: {len(containers)}}}"
        )
    if len({one.image_id for one in containers}) > 1:
        yield f"the containers of {key} run different images: run 'docker compose up -d'"
    for container in containers:
        if condition := _bad_condition(container):
            yield (
                f"container {container.name} is {condition}, which would fail the deployment: fix"
                " that, or stop it"
            )
        if found := list(differences(facts, service, container)):
            yield (
                f"{key} runs otherwise than the files say, in {', '.join(found)}: put what came"
                f" from a shell into {facts.directory}/.env, or make the files say what runs"
            )


def _bad_condition(container: Container) -> str:
    if container.state in {"paused", "restarting"}:
        return container.state
    return "unhealthy" if container.is_live and container.health == "unhealthy" else ""


def _of_volumes(facts: Facts, service: Service) -> Iterator[str]:
    keys = (one.source for one in service.mounts if one.type == "volume" and one.source)
    for volume in (facts.compose.volumes[key] for key in keys):
        is_local = volume.driver in {"", "local"} and not (volume.driver_opts or {}).get("device")
        if is_local and has_replicas(service) and not volume.role:
            yield (
                f"the replicas of {service.name} would each get another volume {volume.key} on"
                f" other nodes: add x-stack: {{shared: true}} to volumes.{volume.key}"
            )
        if volume.project:
            yield (
                f"volumes.{volume.key} has a directory of the project as its device, which other"
                " nodes lack: mount the directory itself, and run 'docker compose up -d'"
            )
    mounts = (one for each in facts.containers_of(service.name) for one in each.mounts)
    names = {one.source for one in mounts if one.is_volume and one.is_written}
    for other in (one for one in facts.others if one.is_live):
        for mount in other.mounts:
            if mount.is_volume and mount.is_written and mount.source in names:
                yield (
                    f"container {other.name} writes to the volume {mount.source} too, and is not"
                    " of this project: stop it, or add it to the compose files"
                )


def _of_networks(facts: Facts, service: Service) -> Iterator[str]:
    for network in (facts.compose.networks[one.name] for one in service.networks):
        name = full_name(facts.compose.name, network)
        if is_predefined(name):
            continue
        if members := [one.name for one in facts.others if name in one.networks]:
            yield (
                f"network {name} is shared with {name_some(members, _MOST_NAMED)}, which would no"
                f" longer reach {facts.compose.name}: add them to this project, or connect them"
                " through a published port instead"
            )
        elif network.external:
            yield (
                f"network {name} is external, and exists on this server only: remove external from"
                f" networks.{network.key}"
            )


def _of_starter(path: str) -> str:
    text = f"{path} starts the project with Compose, which would then run beside the cluster"
    if not path.endswith(".service"):
        return f"{text}: remove that line"
    unit = path.rpartition("/")[2]
    return (
        f"{text}: 'systemctl disable {unit}; mv {path} {path}.off; systemctl daemon-reload' ends"
        " that, and stops no container"
    )
