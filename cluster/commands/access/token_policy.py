"""Checks that services deployed with a deploy token use only settings that the token permits.

The holder of a pipeline's token must not become root on the nodes. Each setting that gives access
to a node needs a permission, which an administrator grants with the token (`cluster.model.token`).
Settings that `judged_members` does not list need the permission "privileged". `token_scope` calls
this module for every `Run` of a service, which is its own container or one of its `pre_start`
steps.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from cluster.commands.access.judged_members import unjudged_members
from cluster.errors import PermissionDenied
from cluster.model.constraint import parse
from cluster.model.container import ContainerSpec, Mount
from cluster.model.hooks import Run, runs_of
from cluster.model.service import EXTENSIONS_MEMBER, ServiceSpec, task_extensions
from cluster.model.stack import stack_of
from cluster.model.token import GRANTABLE, HTTP, WORKERS_ONLY, DeployToken
from cluster.rules.containers import CONTAINER
from cluster.rules.extensions import PLACE, decode_extensions
from stack.engine_api.extensions import ContainerExtensions, routes_of
from stack.engine_api.well_known import PREDEFINED_NETWORKS

_SYSTEM_PORTS: Final = {*range(1, 1024), *range(2375, 2379), 4788, 4789, 7946} - {80, 443}
_LOCAL_LOGS: Final = frozenset({"", "json-file", "local", "journald", "none"})
_NAMESPACES: Final = ("cgroup", "ipc", "pid", "userns_mode", "uts")
_OF_THE_CONTAINER: Final = frozenset({"", "none", "private", "shareable"})

_PERMISSIONS: Final = {
    "devices": "devices",
    "device_requests": "devices",
    "device_cgroup_rules": "devices",
    "cgroup_parent": "host-namespaces",
    "annotations": "unconfined",
    "oom_kill_disable": "unconfined",
    "runtime": "unconfined",
    "security_opt": "unconfined",
}

_Needed = Iterator[tuple[str, str, str]]
"""Permissions, each with the setting that needs it, in words and as a member of the spec."""


def check_permissions(token: DeployToken, run: Run) -> None:
    """Check that a container of a service uses only settings that its token permits.

    Raises:
        PermissionDenied: it uses another one; the message names it, and the missing permission.
    """
    if WORKERS_ONLY in token.allowed and not _avoids_managers(run.spec):
        raise PermissionDenied(
            f"deploy token {token.name} may run {run.name} on workers only: give the service the "
            "placement constraint node.role==worker"
        ).at("TaskTemplate.Placement")
    for number, route in enumerate(routes_of(run.spec.labels)):
        if not token.covers_domain(route.name):
            raise PermissionDenied(
                f"deploy token {token.name} may not give {run.name} the domain {route.name}: ask "
                f"an administrator for a token with --allow {HTTP}{route.name}"
            ).at(f"{PLACE}.http[{number}]")
    for permission, setting, place in _needed_permissions(run.spec):
        if permission not in token.allowed:
            way_out = f"leave it out, or ask an administrator for a token with --allow {permission}"
            if token.previews is not None:
                way_out = "leave it out, as a token for previews cannot get that permission"
            raise PermissionDenied(
                f"deploy token {token.name} may not give {run.name} {setting} "
                f"({GRANTABLE[permission]}): {way_out}"
            ).at(place)


def permissions_for(spec: ServiceSpec) -> Iterator[str]:
    """Yield the permissions that a token needs to deploy a service, given as clients send it."""
    extensions = task_extensions(decode_extensions(spec.labels), spec.ports)
    template = replace(spec.task_template, extensions=extensions)
    yield from (HTTP + route.name for route in routes_of(spec.labels))
    for run in runs_of(replace(spec, task_template=template)):
        yield from (permission for permission, _, _ in _needed_permissions(run.spec))


def _avoids_managers(spec: ServiceSpec) -> bool:
    placement = spec.task_template.placement
    constraints = [parse(text) for text in placement.constraints] if placement else []
    return any(
        one.key.lower() == "node.role"
        and one.value.lower() == ("worker" if one.is_equal else "manager")
        for one in constraints
    )


def _needed_permissions(spec: ServiceSpec) -> _Needed:
    """Yield the permissions that a container needs."""
    template = spec.task_template
    if template.runtime not in {"", "container"}:
        yield "privileged", f"the runtime {template.runtime}", "TaskTemplate.Runtime"
    place = "TaskTemplate.Networks"
    for attachment in template.networks:
        if attachment.target in PREDEFINED_NETWORKS and attachment.target != "none":
            yield "host-namespaces", f"the nodes' own network {attachment.target}", place
    ports = spec.ports
    if not template.networks and all(port.publish_mode == "host" for port in ports):
        setting = "no network of its stack, and so the nodes' own network bridge"
        yield "host-namespaces", setting, place
    driver = template.log_driver
    if driver is not None and driver.name not in _LOCAL_LOGS:
        yield "log-drivers", f"the log driver {driver.name}", "TaskTemplate.LogDriver.Name"
    for number, published in enumerate(port.published_port for port in ports):
        if published in _SYSTEM_PORTS:
            yield "ports", f"the published port {published}", f"EndpointSpec.Ports[{number}]"
    yield from _container_permissions(stack_of(spec.labels), template.container)
    if template.extensions is not None:
        yield from _extension_permissions(template.extensions.container)
    for member in unjudged_members(spec):
        place = member.replace(f"TaskTemplate.{EXTENSIONS_MEMBER}", PLACE)
        yield "privileged", member, place


def _container_permissions(stack: str, container: ContainerSpec) -> _Needed:
    for number, mount in enumerate(container.mounts):
        for permission, setting in _mount_permissions(stack, mount):
            yield permission, setting, f"{CONTAINER}.Mounts[{number}]"
    if added := ", ".join(container.capability_add):
        yield "capabilities", f"the capabilities {added}", f"{CONTAINER}.CapabilityAdd"
    if container.oom_score_adj < 0:
        yield "unconfined", f"the OOM score {container.oom_score_adj}", f"{CONTAINER}.OomScoreAdj"
    privileges = container.privileges
    place = f"{CONTAINER}.Privileges"
    if privileges is None:
        return
    if privileges.credential_spec is not None or privileges.se_linux_context is not None:
        yield "unconfined", "own credential specs or SELinux labels", place
    if privileges.seccomp is not None and privileges.seccomp.mode not in {"", "default"}:
        yield "unconfined", f"seccomp in mode {privileges.seccomp.mode}", place
    if privileges.app_armor is not None and privileges.app_armor.mode not in {"", "default"}:
        yield "unconfined", f"AppArmor in mode {privileges.app_armor.mode}", place


def _mount_permissions(stack: str, mount: Mount) -> Iterator[tuple[str, str]]:
    if mount.type == "tmpfs":
        return
    if mount.type != "volume":
        yield "host-binds", f"the {mount.type} mount of {mount.source}"
        return
    driver = mount.volume_options.driver_config if mount.volume_options else None
    if driver is not None and (driver.name not in {"", "local"} or driver.options):
        yield "host-binds", f"the volume {mount.source} with a driver or options of its own"
    is_own = mount.source.startswith(f"{stack}_") and "{{" not in mount.source
    if mount.source and not is_own:
        yield "volumes", f"the volume {mount.source}"


def _extension_permissions(container: ContainerExtensions) -> _Needed:
    for name in _NAMESPACES:
        value = getattr(container, name)
        if value not in _OF_THE_CONTAINER:
            yield "host-namespaces", f"{name}: {value}", f"{PLACE}.container.{name}"
    for name, permission in _PERMISSIONS.items():
        if getattr(container, name):
            yield permission, name, f"{PLACE}.container.{name}"
