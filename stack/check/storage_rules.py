"""The rules of ``stack check`` about bind mounts and volumes, which exist on one node only."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

from stack.check.project import Part, Project, ServicePart
from stack.check.proxy_rules import OF_STACKD, proxy_of
from stack.check.rule import Found, RuleTable, Severity
from stack.errors import ComposeError

_OF_THE_SYSTEM = ("/etc/localtime", "/etc/timezone", "/proc", "/sys", "/dev", "/run/udev")
_ENGINE_SOCKETS = ("/var/run/docker.sock", "/run/docker.sock")
_ON_MANAGERS = (
    f"mount the directory {OF_STACKD}:{OF_STACKD}, keep the service on managers "
    "(deploy.placement.constraints: [node.role == manager]), and"
)
_OF_ONE_TASK = (".Task.", ".Node.")  # in templates, such as {{.Task.Slot}}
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
        if project.is_relative(source, mount.place):
            text = f"{source} is a path on this machine, which other nodes do not have"
            yield mount.place, text, _instead_of_path(project, source, mount)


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
    "Tasks are rejected on nodes without the path; the content differs between nodes.",
    "use a named volume, or keep the service on nodes that have the path: "
    "deploy.placement.constraints",
)
def _bind_absolute(project: Project) -> Found:
    for _, mount, source in _mounts(project, "bind"):
        if not project.is_relative(source, mount.place) and not _is_known(source):
            text = f"{source} must exist on every node that may run a task"
            if mount.below("bind").is_true("create_host_path"):
                text += ": it is not created there, as docker compose does (create_host_path)"
            yield mount.place, text
    for service, _, source in _mounts(project, "volume"):
        options = _volume(project, source).below("driver_opts")
        device, place = options.text("device"), options.at("device")
        is_path = device.startswith("/") and not project.is_relative(device, place)
        is_bind = not {"bind", "rbind"}.isdisjoint(options.text("o").split(","))
        if is_path and is_bind and not service.is_pinned and not _is_known(device):
            yield place, f"{device} must exist on every node that may run a task"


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


@RULES.add(
    "volume-replicas",
    Severity.WARNING,
    "Local volume with several tasks",
    "Each node creates its own volume with the local driver; they share nothing.",
    "use a network file system (driver_opts with type nfs), keep the data in a service with one "
    "task, or give each task its own: name: 'data-{{.Task.Slot}}'",
)
def _volume_replicas(project: Project) -> Found:
    for service, mount, source in _mounts(project, "volume"):
        if service.is_many and source and _is_local(project, source):
            text = f"{service.tasks} of {service.name} do not share {source}: each node has its own"
            yield mount.place, text


@RULES.add(
    "volume-moves",
    Severity.NOTE,
    "Local volume of a service with one task",
    "The data is on one node. If that fails, the task waits for it instead of starting empty.",
    "move the data with stack volume move, use a network file system, or let the service begin "
    "with an empty volume: x-stack: {scratch: true}",
)
def _volume_moves(project: Project) -> Found:
    for service, mount, source in _mounts(project, "volume"):
        if service.is_many or service.is_pinned or not source:
            continue
        if _is_local(project, source):
            text = f"{service.name} waits while the node with the data in {source} is away"
            yield mount.place, text


def _is_local(project: Project, key: str) -> bool:
    """Whether a volume has one name for all tasks, and its data in the engine's own directory."""
    volume = _volume(project, key)
    if any(own in volume.text("name") for own in _OF_ONE_TASK):
        return False
    if volume.below("driver_opts").has("device"):  # the user decides what nodes share
        return False
    if volume.below("x-stack").text("scratch") == "true":
        return False
    return volume.text("driver") in {"", "local"} and not volume.has("x-cluster-spec")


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
