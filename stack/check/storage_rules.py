"""The rules of ``stack check`` about bind mounts and volumes, which exist on one node only."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

from stack.check.project import Part, Project, ServicePart
from stack.check.proxy_rules import OF_STACKD, proxy_of
from stack.check.rule import Found, Rule, RuleTable, Severity
from stack.compose.volume_keys import SAFE_RESTORE, restore_risk
from stack.errors import ComposeError

_OF_THE_SYSTEM = ("/etc/localtime", "/etc/timezone", "/proc", "/sys", "/dev", "/run/udev")
_ENGINE_SOCKETS = ("/var/run/docker.sock", "/run/docker.sock")
_ON_MANAGERS = (
    f"mount the directory {OF_STACKD}:{OF_STACKD}, keep the service on managers "
    "(deploy.placement.constraints: [node.role == manager]), and"
)
_OF_CODE = frozenset(("app", "code", "docker-entrypoint-initdb.d", "migrations", "scripts", "src"))

RULES = RuleTable()


def _mounts(project: Project, kind: str) -> Iterator[tuple[ServicePart, Part, str]]:
    for service in project.services:
        for mount in service.items("volumes"):
            if mount.text("type") == kind:
                yield service, mount, mount.text("source")


@RULES.add(
    "bind-relative",
    Severity.ERROR,
    "Bind mount from the project's directory",
    "The path is resolved on the node that runs the task, which has no project directory.",
    "use a config for a file, a named volume for data, and copy code into the image",
)
def _bind_relative(project: Project) -> Found:
    for _, mount, source in _mounts(project, "bind"):
        if project.is_relative(source, mount.place) and not _is_on_all_nodes(mount):
            text = f"{source} is a path on this machine, which other nodes do not have"
            yield mount.place, text, _instead_of_path(project, source, mount)


def _is_on_all_nodes(mount: Part) -> bool:
    return mount.below("x-stack").is_true("same_on_all_nodes")


def _instead_of_path(project: Project, source: str, mount: Part) -> str:
    """Return what takes the place of a mounted file, or else of a directory."""
    target = mount.text("target")
    try:
        content = project.read_file(source)
    except ComposeError:  # a directory, or too large for a config
        content = None
    is_code = not _OF_CODE.isdisjoint(path.rpartition("/")[2] for path in (source, target))
    if not content and (is_code or mount.is_true("read_only")):
        return (
            f"copy it into the image (COPY DIRECTORY {target} in a Dockerfile), or make a config "
            "of each file; only data that tasks write needs a named volume"
        )
    if not content:
        return (
            "for data use a named volume, and fill it: tar -C DIRECTORY -c . | stack volume load "
            "--plain --node NODE STACK_VOLUME; copy code into the image, and make a config "
            "of each file with settings"
        )
    name = re.sub(r"[^a-zA-Z0-9]+", "_", source.rpartition("/")[2]).strip("_") or "file"
    file, target = (json.dumps(path) for path in (project.as_written(source), target))
    return (
        f"use a config, which tasks can only read: configs: [{{source: {name}, target: {target}}}] "
        f"at the service, and configs: {{{name}: {{file: {file}}}}} at the top level"
    )


@RULES.add(
    "bind-absolute",
    Severity.WARNING,
    "Bind mount of a path on the node",
    "Tasks are rejected on nodes without the path, and its content differs between nodes. A single "
    "task that may write to it stays on the node where it first ran.",
    "use a named volume, or keep the service on the node that has the path with "
    "deploy.placement.constraints; if all nodes have the same files there, add "
    "x-stack: {same_on_all_nodes: true} to the mount",
)
def _bind_absolute(project: Project) -> Found:
    for _, mount, source in _mounts(project, "bind"):
        is_safe = _is_known(source) or _is_on_all_nodes(mount)
        if not project.is_relative(source, mount.place) and not is_safe:
            text = f"{source} is a path on the task's node, which may lack it or have other files"
            if mount.below("bind").is_true("create_host_path"):
                text += ": it is not created there, as docker compose does (create_host_path)"
            yield mount.place, text
    for service, _, source in _mounts(project, "volume"):
        options = _volume(project, source).below("driver_opts")
        device, place = options.text("device"), options.at("device")
        is_path = device.startswith("/") and not project.is_relative(device, place)
        is_bind = not {"bind", "rbind"}.isdisjoint(options.text("o").split(","))
        if is_path and is_bind and not service.is_pinned and not _is_known(device):
            text = f"{device} is a path on the task's node, and keeps no task with its data"
            instead = "use a named volume without a device, or add deploy.placement.constraints"
            yield place, text, instead


def _volume(project: Project, key: str) -> Part:
    return project.volumes.get(key) or project.root.below("volumes").below(key)


def _is_known(source: str) -> bool:
    known = (*_OF_THE_SYSTEM, *_ENGINE_SOCKETS, OF_STACKD)
    return any(source == path or source.startswith(f"{path}/") for path in known)


@RULES.add(
    "engine-socket",
    Severity.WARNING,
    "Mount of the engine's socket",
    "An engine has its own containers only. The stackd of a manager serves the whole cluster.",
    f"{_ON_MANAGERS} let it ask {OF_STACKD}/stackd.sock for services and tasks; a program that "
    "only knows containers needs deploy.mode: global instead",
)
def _engine_socket(project: Project) -> Found:
    for service, mount, source in _mounts(project, "bind"):
        if source not in _ENGINE_SOCKETS:
            continue
        text = (
            f"{source} is the engine of the node that runs the task: it has no services, "
            "and only the containers of that node"
        )
        if proxy := proxy_of(service):
            yield mount.place, text, f"{_ON_MANAGERS} {proxy.setting}"
        elif not service.is_pinned and not service.is_global:
            yield mount.place, text


VOLUME_REPLICAS = Rule(
    "volume-replicas",
    Severity.WARNING,
    "Local volume with several tasks",
    "Each node creates its own volume with the local driver; they share nothing.",
    "keep all tasks on one node with x-stack: {shared: true} at the volume, use a network file "
    "system (driver_opts with type nfs), or give each task its own: name: 'data-{{.Task.Slot}}'",
)
VOLUME_MOVES = Rule(
    "volume-moves",
    Severity.NOTE,
    "Local volume that keeps a service on its node",
    "The data is on one node. If that fails, the task waits for it instead of starting empty.",
    "move the data with stack volume move, use a network file system, or let the service begin "
    "with an empty volume: x-stack: {scratch: true}",
)
STORAGE_GROUP = Rule(
    "storage-group",
    Severity.NOTE,
    "Services that storage keeps on one node",
    "Services that share a volume or a writable bind mount, also through others, run on one node.",
    "nothing, if one node has room for them all; otherwise use a network file system",
)
STORAGE_APART = Rule(
    "storage-apart",
    Severity.WARNING,
    "Services that share storage but no node",
    "Their placement constraints exclude each other, so one waits, or they do not see each other's "
    "files.",
    "give them constraints that one node satisfies, or use a network file system",
)
# `kept_storage` applies these.
RULES += (VOLUME_REPLICAS, VOLUME_MOVES, STORAGE_GROUP, STORAGE_APART)


@RULES.add(
    "volume-external",
    Severity.NOTE,
    "External volume",
    "One task runs where the volume is; several need it on each node. A missing one is empty.",
    "for one task create it on one node only, for several on each; or define its driver here",
)
def _volume_external(project: Project) -> Found:
    for key, volume in project.volumes.items():
        if volume.has("external") and volume.text("external") != "false":
            yield volume.place, f"volume {key} is not created: it must exist where tasks need it"


@RULES.add(
    "volume-device",
    Severity.ERROR,
    "Volume from the project's directory",
    "The local driver resolves the path on the node that runs the task.",
    "use an absolute path that every node has, or a network file system",
)
def _volume_device(project: Project) -> Found:
    for volume in project.volumes.values():
        device = volume.below("driver_opts").text("device")
        place = volume.below("driver_opts").at("device")
        if volume.text("driver") in {"", "local"} and project.is_relative(device, place):
            yield place, f"{device} is a path on this machine"


@RULES.add(
    "restore-errors",
    Severity.WARNING,
    "Restore command that hides errors",
    "A restore that exits with 0 counts as whole, and the next backup is made of what it has left.",
    SAFE_RESTORE,
)
def _restore_errors(project: Project) -> Found:
    for keys in (volume.below("x-stack") for volume in project.volumes.values()):
        if risk := restore_risk(keys.node):
            yield keys.at("restore"), risk


@RULES.add(
    "volume-anonymous",
    Severity.NOTE,
    "Volume without a name",
    "It is removed with its container; on one machine, docker compose keeps it for the next.",
    "name the volume, or use tmpfs if the data may be lost",
)
def _volume_anonymous(project: Project) -> Found:
    for _, mount, source in _mounts(project, "volume"):
        if not source:
            text = (
                f"the volume at {mount.text('target')} has no name: each new task gets an empty one"
            )
            yield mount.place, text
