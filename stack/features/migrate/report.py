"""Puts a `plan` into words: what will happen, and afterwards the steps to production."""

import json
import posixpath
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from stack.engine_api.proxy import HAND_OVER, HTTP_PORT
from stack.features.migrate.facts import Facts
from stack.features.migrate.plan import ColocatedServices, Kind, MigrationPlan, Storage
from stack.project_files.names import relative_path
from stack.project_files.uses import has_replicas

SWITCH_S: Final = 5
"""What a migration may add to Compose's own stop and start; `scripts/bench/migrate` measures it."""

_OUTCOMES: Final[dict[Kind, str]] = {
    "named": "stays the volume {volume}, without a copy",
    "remote": "stays the volume {volume}, which every node must be able to mount",
    "anonymous": "becomes the volume {volume}, without a copy",
    "directory": "becomes the volume {volume} in place, without a copy",
    "file": "is copied into the volume {volume}",
    "empty": "is empty, and becomes the volume {volume}",
    "editable": "becomes the volume {volume}, to which deployments bring your edits",
    "sent": "is only read, so each deployment sends its files; changes on the server need one",
    "host": "stays a path of the server, and is neither moved nor backed up",
}


def announcement(plan: MigrationPlan) -> Iterator[str]:
    """Yield the lines that say what a migration will do."""
    if plan.storage:
        yield "Data:"
    for one in plan.storage:
        yield f"  {one.shown} {_OUTCOMES[one.kind].format(volume=one.volume)}"
    yield "Services:"
    yield from (f"  {_placement(group)}" for group in plan.groups)
    for name in plan.left_out:
        yield f"  {name} does not run, and is left out until the next 'stack deploy'"
    yield "  All keep the images that they run now; the next deployment looks the tags up."
    if plan.ports:
        yield f"  Every node will accept connections on port {', '.join(map(str, plan.ports))}."
    yield "Downtime:"
    yield f"  As long as 'docker compose stop' and 'start' take, and up to {SWITCH_S} s more."
    yield f"  Stopping takes up to {plan.longest_stop_s} s if containers have to be killed."


def advice(facts: Facts, plan: MigrationPlan, nodes: int) -> Iterator[str]:
    """Yield the lines that end a migration; `nodes` is the size of the cluster."""
    yield f"From now on deploy it with this command, in {facts.directory} or a copy with its files:"
    yield _deploy_command(facts)
    steps = [
        *_backups(facts, plan.storage),
        *_without_backups(plan.storage),
        *_spreading(facts, plan),
    ]
    if HTTP_PORT in plan.ports:
        steps.append(f"# For a domain with HTTPS, {HAND_OVER}. It begins with:")
        steps.append("stack proxy up --standby")
    if nodes == 1:
        steps[:0] = [
            "# Backups and failover need further servers:",
            "stack node add --managers 2 root@SERVER2 root@SERVER3",
        ]
    if steps:
        yield "Steps to production:"
        yield from steps


def _deploy_command(facts: Facts) -> str:
    """Return the command that loads the same files as Compose did, and no override beside them."""
    words = ["stack", "deploy"]
    for option, paths in (("-c", facts.files), ("--env-file", facts.env_files)):
        for path in paths:
            words += [option, relative_path(path, facts.directory)]
    for profile in facts.profiles:
        words += ["--profile", profile]
    if facts.files and posixpath.dirname(facts.files[0]) != facts.directory:
        words += ["--project-directory", "."]
    return shlex.join([*words, facts.compose.name])


def _placement(group: ColocatedServices) -> str:
    names = ", ".join(group.services)
    if not group.storage:
        return f"{names} can spread over the nodes"
    reasons = ", ".join(one.shown for one in group.storage)
    if len(group.services) > 1:
        return f"{names} stay together on one node, with {reasons}"
    return f"{names} stays on one node, with {reasons}"


def _backups(facts: Facts, storage: Sequence[Storage]) -> Iterator[str]:
    """Yield the block that turns on the backups that are missing."""
    is_lacking = any(one.has_data and not one.has_backups for one in storage)
    if not is_lacking or facts.compose.volume_defaults.backups:
        return
    yield "# This data has no backups. Merge these lines into the compose file, and deploy:"
    yield "x-stack:"
    yield "  volumes: {backups: 1, every: 5m, before_deploy: true}"
    yield "# Add `failover_after: 2m` there, and the site comes back by itself if its server dies."
    yield "# It then lacks the last minutes of writes, and it stops while most managers are down."


def _without_backups(storage: Sequence[Storage]) -> Iterator[str]:
    """Yield advice on the data that the block of `_backups` does not cover."""
    for one in storage:
        if one.kind == "host" and one.is_binding:
            yield f"# {one.shown} is a path of the server: back it up yourself, or use a volume."


def _spreading(facts: Facts, plan: MigrationPlan) -> Iterator[str]:
    """Yield what keeps the services that visitors reach on one node, and the ways out."""
    is_held_by_data = False
    for name in plan.front:
        group = next(one for one in plan.groups if name in one.services)
        own = [one for one in group.storage if any(name == at.service for at in one.places)]
        if not own:
            yield from _replicas(facts, plan, name)
        for one in (one for one in own if one.kind == "editable"):
            yield f"# {name} stays on one node as it may write to {one.shown}. If it only reads:"
            mounts = (f"{at.source}:{at.target}:ro" for at in one.places if at.service == name)
            yield from (f"      - {json.dumps(mount)}" for mount in mounts)
        if data := [one.shown for one in own if one.kind != "editable"]:
            yield f"# {name} cannot use other servers because of {', '.join(data)}."
            is_held_by_data = True
    if is_held_by_data:
        yield "# Keep such files in object storage, or in a new volume on a file server:"
        yield '    driver_opts: {type: nfs, o: "addr=SERVER", device: ":/PATH"}'
        yield "# See docs/volumes.md#why-an-application-stays-on-one-node"


def _replicas(facts: Facts, plan: MigrationPlan, name: str) -> Iterator[str]:
    """Yield the line that spreads a service, unless several tasks might share or split its data.

    Only a service that the project builds gets it: another one may well be a database.
    """
    service = next(one for one in facts.services if one.name == name)
    mounted = (one for one in plan.storage if any(at.service == name for at in one.places))
    is_built = service.image in facts.compose.built_images
    if is_built and not has_replicas(service) and all(one.kind == "sent" for one in mounted):
        condition = " in place of container_name" if service.container_name else ""
        yield f"# {name} can use all servers, with this line in the service{condition}:"
        yield "    deploy: {replicas: 3}"
