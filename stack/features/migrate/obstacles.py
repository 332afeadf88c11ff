"""Lists what a migration would lose or break, each with its way out.

``stack migrate`` changes nothing while there is such an obstacle. The user's machine looks for them
first, and the process on the server looks again.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from stack.compose.types import Service
from stack.engine_api.host_paths import is_within, may_hold_data, overlap
from stack.engine_api.losses import NO_CONSENT, Consent, accept_options
from stack.engine_api.well_known import MANUAL_JOB_LABEL
from stack.engine_api.wording import counted, name_some
from stack.features.migrate.containers import Container, Mounted
from stack.features.migrate.differences import differences
from stack.features.migrate.facts import Facts
from stack.features.migrate.front_proxy import proxy_obstacles
from stack.features.migrate.groups import running_projects, words_in_settings
from stack.features.migrate.network_names import container_names, networks_of
from stack.features.migrate.plan import host_directory
from stack.features.migrate.port_protection import closing_ports, port_cautions, port_obstacles
from stack.features.migrate.written_files import files_outside_volumes
from stack.project_files.uses import uses_in

_MOST_NAMED: Final = 5


def obstacles(
    facts: Facts,
    group: Sequence[Facts] = (),
    *,
    discards_files: bool,
    consent: Consent = NO_CONSENT,
) -> list[str]:
    """Return a line for each obstacle of a project; `group` has all that switch with it.

    With `discards_files`, files outside volumes are no obstacle. Nor is a database's port that
    closes with the user's `consent`.
    """
    group = group or [facts]
    found = [*facts.refusals, *_of_unknown_containers(facts), *_of_stopped_services(facts)]
    found += (
        f"container {other.name} writes to {mount.source} too, and is not of this project: stop it,"
        " or add it to the compose files"
        for other, mount in _foreign_uses(facts, group)
        if mount.is_written
    )
    found += _of_networks(facts, group)
    found += _of_partners_paths(facts, group)
    found += proxy_obstacles(facts, group)
    found += port_obstacles(facts)
    found += (
        f"{loss.text}, or add {accept_options([loss])} to let it close"
        for loss in consent.unaccepted(closing_ports(facts))
    )
    for service in facts.services:
        found += _of_containers(facts, service)
        found += _of_volumes(facts, service)
        found += _of_generated_names(group, service)
    if not discards_files:
        found += (
            f"{text}: mount a volume there and put the files into it ('docker cp'), or add"
            " --discard-files"
            for text in files_outside_volumes(facts)
        )
    found += map(_of_starter, facts.starters)
    return list(dict.fromkeys(found))


def cautions(facts: Facts, group: Sequence[Facts] = ()) -> Iterator[str]:
    """Yield a warning for what stays on the server: bans of clients, and other readers of data."""
    yield from port_cautions(facts)
    for other, mount in _foreign_uses(facts, group):
        if not mount.is_written:
            yield (
                f"container {other.name} reads {mount.source}, and sees no newer data once that is"
                " in a volume on another node, or is a single file"
            )


def _foreign_uses(facts: Facts, group: Sequence[Facts]) -> Iterator[tuple[Container, Mounted]]:
    """Yield the mounts by which running containers of other projects see the project's data.

    The projects of its group go on sharing a named volume as stacks.
    """
    partners = {member.compose.name for member in group}
    own = (one for each in facts.containers if each.is_live for one in each.mounts)
    written = [one for one in own if one.is_written]
    volumes = {one.source for one in written if one.is_volume}
    paths = [one.source for one in written if one.source in facts.paths]
    for other in (one for one in facts.others if one.is_live):
        for mount in other.mounts:
            if other.project in partners and mount.is_volume and not mount.is_anonymous:
                continue
            if mount.source in volumes or any(is_within(mount.source, path) for path in paths):
                yield other, mount
            elif may_hold_data(mount.source) and any(overlap(mount.source, one) for one in paths):
                yield other, replace(mount, is_written=False)  # such as a job that backs up /srv


def _of_stopped_services(facts: Facts) -> Iterator[str]:
    """Yield the data that only stopped services have, which a later deployment would not find."""
    deployed = {one.name for one in facts.services}
    mounts = (one for each in facts.containers if each.service in deployed for one in each.mounts)
    taken = [one.source for one in mounts if one.is_written]
    for container in facts.containers:
        if container.service in deployed or container.is_live or container.is_one_off:
            continue
        for mount in (one for one in container.mounts if one.is_written):
            path = facts.paths.get(mount.source)
            has_data = (
                path is not None and path.kind in {"directory", "binary"} and path.in_git != "same"
            )
            is_taken = any(is_within(mount.source, one) for one in taken)
            if (has_data or mount.source in facts.filled) and not is_taken:
                yield (
                    f"container {container.name} has stopped, so its data in {mount.target} would"
                    " not come along: start it, or remove it if that data is not needed"
                )


def _of_partners_paths(facts: Facts, group: Sequence[Facts]) -> Iterator[str]:
    """Yield the paths that another project writes, and of which the stack would get a copy."""
    read = [use for use in uses_in(facts.compose) if use.path.is_relative and not use.is_data]
    for partner in (member for member in group if member is not facts):
        written = [use.local for use in uses_in(partner.compose) if use.is_data]
        for use in read:
            if not use.is_on_hosts and any(overlap(use.local, path) for path in written):
                yield (
                    f"{use.service.name} reads {use.local}, and would no longer see what"
                    f" {partner.compose.name} writes there: mount it by its absolute path, or keep"
                    " the files in a named volume that both projects mount"
                )


def _of_generated_names(group: Sequence[Facts], service: Service) -> Iterator[str]:
    """Yield the settings that have a container's name that the cluster does not resolve."""
    resolved: set[str] = set()
    for member in group:
        resolved.update(*(container_names(member.compose, one) for one in member.compose.services))
    containers = [container for member in group for container in member.containers]
    for place, words in words_in_settings(service).items():
        for container in containers:
            if container.name in words and container.name not in resolved:
                yield (
                    f"the {place} of {service.name} names the container {container.name}, which the"
                    f" cluster does not have: write {container.service}, and run 'docker compose"
                    " up -d'"
                )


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
    if MANUAL_JOB_LABEL in service.deploy.labels:  # only a job that runs is among the services
        yield f"the job {service.name} is running, or one that needs it: wait until it has ended"
        return
    if not containers:
        yield f"{key} has no container, and others depend on it: run 'docker compose up -d'"
        return
    env_file = facts.env_files[-1] if facts.env_files else f"{facts.directory}/.env"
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
                f" from a shell into {env_file}, or make the files say what runs"
            )


def _bad_condition(container: Container) -> str:
    if container.state in {"paused", "restarting"}:
        return container.state
    return "unhealthy" if container.is_live and container.health == "unhealthy" else ""


def _of_volumes(facts: Facts, service: Service) -> Iterator[str]:
    keys = (one.source for one in service.mounts if one.type == "volume" and one.source)
    for volume in (facts.compose.volumes[key] for key in keys):
        if volume.project:
            yield (
                f"volumes.{volume.key} has a directory of the project as its device, which other"
                " nodes lack: mount the directory itself, and run 'docker compose up -d'"
            )
        elif host_directory(volume) and not service.deploy.placement.constraints:
            yield (
                f"volumes.{volume.key} is {host_directory(volume)}, and {service.name} could start"
                " on another node without it: mount the directory itself, and run 'docker compose"
                " up -d'"
            )


def _of_networks(facts: Facts, group: Sequence[Facts]) -> Iterator[str]:
    """Yield the networks that containers outside of the group would lose."""
    partners = {member.compose.name for member in group}
    running = running_projects(facts.others)
    for name in sorted(networks_of(facts.compose)):
        members = [one for one in facts.others if name in one.networks]
        outside = [one for one in members if one.project not in partners]
        if names := [one.name for one in outside if one.project in running]:
            yield (
                f"network {name} is shared with {name_some(names, _MOST_NAMED)}, which would no"
                f" longer reach {facts.compose.name}: migrate these projects together"
            )
        if names := [one.name for one in outside if one.project not in running]:
            yield (
                f"network {name} is shared with {name_some(names, _MOST_NAMED)}, which no running"
                f" Compose project has: start it with Compose, or run 'docker network disconnect"
                f" {name} {names[0]}'"
            )


def _of_starter(path: str) -> str:
    text = f"{path} starts the project with Compose, which would then run beside the cluster"
    if not path.endswith(".service"):
        return f"{text}: remove that line"
    unit = path.rpartition("/")[2]
    hide = (
        f"systemctl mask {unit}"
        if "@" in unit
        else f"mv {path} {path}.off; systemctl daemon-reload"
    )
    return f"{text}: 'systemctl disable {unit}; {hide}' ends that, and stops no container"
