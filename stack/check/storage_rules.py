"""Defines the rules of ``stack check`` about bind mounts and volumes, which are on one node."""

import posixpath
import re
from collections.abc import Iterator

from stack.check.project import Project, Section, ServicePart
from stack.check.proxy_rules import OF_STACKD, proxy_of
from stack.check.rule import Found, FoundInService, Rule, RuleTable, Severity
from stack.compose.tree import Scalar
from stack.compose.volume_keys import SAFE_RESTORE, restore_risk
from stack.engine_api.front_proxies import Program, one_node_kind
from stack.engine_api.host_paths import is_within

_OF_THE_SYSTEM = ("/etc/localtime", "/etc/timezone", "/proc", "/sys", "/dev", "/run/udev")
_ENGINE_SOCKETS = ("/var/run/docker.sock", "/run/docker.sock")
_ON_MANAGERS = (
    f"mount the directory {OF_STACKD}:{OF_STACKD}, keep the service on managers "
    "(deploy.placement.constraints: [node.role == manager]), and"
)
_OWN_PROXY = "replace it by the built-in reverse proxy (docs/reference/reverse-proxy.md)"
_OFFICIAL = re.compile(r"(?:docker\.io/)?(?:library/)?(?P<name>\w+)(?::(?P<major>\d{1,4})?.*)?")
_LAST_POSTGRES_WITH_DATA = 17  # later images declare /var/lib/postgresql itself
_POSTGRES_DATA = "/var/lib/postgresql/data"

RULES = RuleTable()


def _mounts(project: Project, kind: str) -> Iterator[tuple[ServicePart, Section, str]]:
    for service in project.services:
        for mount in service.items("volumes"):
            if mount.text("type") == kind:
                yield service, mount, mount.text("source")


BIND_RELATIVE = Rule(
    "bind-relative",
    Severity.NOTE,
    "Mount from the project's directory",
    "Read-only paths are copied to the nodes. Writable paths become volumes, which follow the "
    "project until a container writes to them. A path that cannot be copied is an error, and one "
    "that arrives only in part a warning. stack diff tells what each path becomes.",
    "see docs/reference/project-files.md",
)
RULES.append(BIND_RELATIVE)  # `stack.project_files` decides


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
        keys = ("same_on_all_nodes", "host_path")
        is_safe = _is_system_path(source) or any(map(mount.below("x-stack").is_true, keys))
        if not is_of_project(mount, "source") and not is_safe:
            text = f"{source} is a path on the task's node, which may lack it or have other files"
            if mount.below("bind").is_true("create_host_path"):
                text += ": unlike with docker compose, it is not created there (create_host_path)"
            yield mount.place, text
    for service, _, source in _mounts(project, "volume"):
        options = project.root.below("volumes").below(source).below("driver_opts")
        device = options.text("device")
        place = options.at("device")
        is_path = device.startswith("/") and not is_of_project(options, "device")
        is_bind = not {"bind", "rbind"}.isdisjoint(options.text("o").split(","))
        if is_path and is_bind and not service.is_pinned and not _is_system_path(device):
            text = f"{device} is a path on the task's node, so a task that moves loses its data"
            instead = "use a named volume without a device, or add deploy.placement.constraints"
            yield place, text, instead


def is_of_project(part: Section, key: str) -> bool:
    """Whether the path under a key was written relative to the project."""
    path = part.get(key)
    return isinstance(path, Scalar) and (path.is_relative or path.text.startswith("."))


def _is_system_path(source: str) -> bool:
    """Whether a path is the system's, the engine's socket or stackd's directory."""
    known = (*_OF_THE_SYSTEM, *_ENGINE_SOCKETS, OF_STACKD)
    return any(source == path or source.startswith(f"{path}/") for path in known)


@RULES.add(
    "engine-socket",
    Severity.WARNING,
    "Mount of the Docker socket",
    "The Docker socket only shows one node's containers. A manager's stackd shows the cluster. "
    "A proxy on the Docker socket works, but the services behind it are kept on its node.",
    f"{_ON_MANAGERS} let it ask {OF_STACKD}/stackd.sock for services and tasks; a program that "
    "only knows containers needs deploy.mode: global instead",
    in_deploy=True,
)
def _engine_socket(project: Project) -> Found:
    for service, mount, source in _mounts(project, "bind"):
        if source not in _ENGINE_SOCKETS:
            continue
        text = (
            f"{source} is the engine of the node that runs the task: it has no services, "
            "and only the containers of that node"
        )
        kind = one_node_kind(program_of(service))
        if kind and service.is_global:
            text = f"each task of {kind} serves only the containers of its own node"
        elif kind:
            text = (
                f"{kind} sees only the containers of its own node, so the services behind it are"
                " kept there: they do not spread, and a failover can take them out of its sight"
            )
        if proxy := proxy_of(service):
            yield mount.place, text, f"{_OWN_PROXY}; or {_ON_MANAGERS} {proxy.setting}"
        elif kind:
            yield mount.place, text, _OWN_PROXY
        elif "swarm-cronjob" in service.text("image"):
            instead = "remove this service (--prune): the cluster follows the labels by itself"
            yield mount.place, f"swarm-cronjob starts no job, as {text}", instead
        elif not service.is_pinned and not service.is_global:
            yield mount.place, text


def program_of(service: ServicePart) -> Program:
    """Return what a service runs with, as far as the files say."""
    variables = service.below("environment")
    ports = (port.partition("/")[0] for port, _ in service.published_ports())
    return Program(
        image=service.text("image"),
        command=[word for key in ("entrypoint", "command") for word, _ in service.texts(key)],
        environment={name: variables.text(name) for name, _ in variables.children()},
        mounts={mount.text("target"): mount.text("source") for mount in service.items("volumes")},
        published=[int(port) for port in ports if port.isdecimal()],
    )


STORAGE_APART = Rule(
    "storage-apart",
    Severity.WARNING,
    "Services that share storage but cannot run on the same node",
    "Their placement constraints exclude each other, so one waits, or they do not see each other's "
    "files.",
    "give them constraints that one node satisfies, or use a network file system",
    in_deploy=True,
)
RULES.append(STORAGE_APART)  # `kept_storage` applies it


@RULES.add(
    "volume-device",
    Severity.ERROR,
    "Volume from the project's directory",
    "The local driver resolves the path on the node that runs the task.",
    "mount the directory itself, as ./data:/data, or use an absolute path that every node has",
)
def _volume_device(project: Project) -> Found:
    for volume in project.volumes.values():
        options = volume.below("driver_opts")
        if volume.text("driver") in {"", "local"} and is_of_project(options, "device"):
            yield options.at("device"), f"{options.text('device')} is a path on this machine"


@RULES.add(
    "restore-errors",
    Severity.WARNING,
    "Restore command that hides errors",
    "A restore that exits with 0 counts as successful, so incomplete data would be backed up next.",
    SAFE_RESTORE,
)
def _restore_errors(project: Project) -> Found:
    for keys in (volume.below("x-stack") for volume in project.volumes.values()):
        if risk := restore_risk(keys.node):
            yield keys.at("restore"), risk


@RULES.add_for_services(
    "volume-above-data",
    Severity.NOTE,
    "Database volume mounted one level too high",
    "The official images of MongoDB, and of PostgreSQL up to 17, declare a VOLUME at their data "
    "directory. Below another mount it becomes an anonymous volume, which is kept, moved and "
    "backed up with that mount. But stack up -V discards it, and an archive of the mount lacks it.",
    "in a new project, mount the volume at the data directory itself; where the database has data "
    "already, leave the mount as it is",
)
def _volume_above_data(service: ServicePart) -> FoundInService:
    data = _data_directory(service)
    mounts = {posixpath.normpath(one.text("target")): one for one in service.items("volumes")}
    above = mounts.get(posixpath.dirname(data))
    is_mounted = data in mounts and mounts[data].has("source")
    if data and above is not None and above.has("source") and not is_mounted:
        text = f"the database is not in {above.text('source')}, but in an anonymous volume"
        yield above.place, f"{text} at {data}"


def _data_directory(service: ServicePart) -> str:
    """Return the VOLUME in which an official image keeps its database; "" if it is not known."""
    image = _OFFICIAL.fullmatch(service.text("image").partition("@")[0])
    if image is None:
        return ""
    if image["name"] == "mongo":
        return "/data/db"
    if image["name"] != "postgres" or not image["major"]:
        return ""
    chosen = service.below("environment").text("PGDATA") or _POSTGRES_DATA
    is_used = is_within(posixpath.normpath(chosen), _POSTGRES_DATA)
    return _POSTGRES_DATA if is_used and int(image["major"]) <= _LAST_POSTGRES_WITH_DATA else ""


@RULES.add_for_services(
    "postgres-data-path",
    Severity.WARNING,
    "PostgreSQL 18 or later with the mount of earlier releases",
    "From release 18 on, the official image keeps its data in /var/lib/postgresql/MAJOR/docker. It "
    f"refuses to start with a mount at {_POSTGRES_DATA}, unless PGDATA is set.",
    "for a new database, mount the volume at /var/lib/postgresql; if it has data, name the release "
    "that wrote it, such as postgres:17, and upgrade through a dump (docs/reference/databases.md)",
    in_deploy=True,
)
def _postgres_data_path(service: ServicePart) -> FoundInService:
    name, _, digest = service.text("image").partition("@")
    image = _OFFICIAL.fullmatch(name)
    if image is None or image["name"] != "postgres" or not _starts_postgres(service):
        return
    major = image["major"]
    # A tag without a number follows the newest release.
    is_new = int(major) > _LAST_POSTGRES_WITH_DATA if major else not digest
    may_have_own_path = service.below("environment").text("PGDATA") or service.has("env_file")
    if not is_new or may_have_own_path:
        return
    release = name if major else f"{name}, which is now release 18 or later,"
    for mount in service.items("volumes"):
        if posixpath.normpath(mount.text("target")) == _POSTGRES_DATA:
            yield mount.place, f"{release} does not start with a mount at {_POSTGRES_DATA}"


def _starts_postgres(service: ServicePart) -> bool:
    """Whether the script of the official image starts the server, and so checks the mounts."""
    words = " ".join(text for text, _ in service.texts("command")).split()
    is_server = not words or words[0] == "postgres" or words[0].startswith("-")
    return is_server and not service.has("entrypoint") and not service.has("build")
