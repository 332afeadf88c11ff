"""Checks that services deployed with a deploy token use only settings that the token permits.

The holder of a pipeline's token must not become root on the nodes. Each setting that gives access
to a node needs a permission, which an administrator grants with the token (`cluster.model.token`).
Those of `harmless_settings` need none, and those that `judged_members` does not list need
"privileged". `token_scope` calls this module for every `Run` of a service, which is its own
container or one of its `pre_start` steps.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.access.harmless_settings import (
    USUAL_CAPABILITIES,
    USUAL_RUNTIME,
    is_plain_storage,
    is_public_bind,
)
from cluster.commands.access.judged_members import unjudged_members
from cluster.errors import PermissionDenied
from cluster.model.nodes.constraint import parse
from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.services.service import EXTENSIONS_MEMBER, ServiceSpec, task_extensions
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import Run, runs_of
from cluster.model.token import (
    CAPABILITY,
    CLUSTER_PORTS,
    GRANTABLE,
    HTTP,
    PORT,
    VOLUME,
    WORKERS_ONLY,
    DeployToken,
    is_narrow,
)
from cluster.rules.containers import CONTAINER
from cluster.rules.extensions import PLACE, decode_extensions
from stack.engine_api.extensions import ContainerExtensions, routes_of
from stack.engine_api.well_known import PREDEFINED_NETWORKS

_SYSTEM_PORTS: Final = {*range(1, 1024), *CLUSTER_PORTS} - {80, 443}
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
    "security_opt": "unconfined",
}


class Need(NamedTuple):
    """A setting, and the permissions of which a token needs one for it."""

    permission: str  # of `GRANTABLE`
    setting: str  # in words
    place: str  # the member of the spec
    part: str = ""  # the word for this value alone, which counts only if it is a narrow permission

    @property
    def narrowest(self) -> str:
        """The permission that allows the setting, and the least besides."""
        return self.part if is_narrow(self.part) else self.permission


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
    for need in _needs_of_run(run.spec):
        if need.permission not in token.allowed and need.narrowest not in token.allowed:
            way_out = (
                f"leave it out, or ask an administrator for a token with --allow {need.narrowest}"
            )
            if token.previews is not None:
                way_out = "leave it out, as a token for previews cannot get that permission"
            raise PermissionDenied(
                f"deploy token {token.name} may not give {run.name} {need.setting} "
                f"({GRANTABLE[need.permission]}): {way_out}"
            ).at(need.place)


def needs_of(spec: ServiceSpec) -> Iterator[Need]:
    """Yield what a token needs to deploy a service, given as clients send it, besides domains.

    What a step inherits from its service is yielded once.
    """
    extensions = task_extensions(decode_extensions(spec.labels), spec.ports)
    template = replace(spec.task_template, extensions=extensions)
    own, *steps = runs_of(replace(spec, task_template=template))
    own_needs = dict.fromkeys(_needs_of_run(own.spec))
    yield from own_needs
    named = {need.setting for need in own_needs}
    for number, step in enumerate(steps):
        for need in _needs_of_run(step.spec):
            if named.isdisjoint({need.setting, f"pre_start[{number}].{need.setting}"}):
                yield need._replace(place=f"{PLACE}.pre_start[{number}]: {need.place}")


def _avoids_managers(spec: ServiceSpec) -> bool:
    placement = spec.task_template.placement
    constraints = [parse(text) for text in placement.constraints] if placement else []
    return any(
        one.key.lower() == "node.role"
        and one.value.lower() == ("worker" if one.is_equal else "manager")
        for one in constraints
    )


def _needs_of_run(spec: ServiceSpec) -> Iterator[Need]:
    """Yield the permissions that a container needs."""
    template = spec.task_template
    if template.runtime not in {"", "container"}:
        yield Need("privileged", f"the runtime {template.runtime}", "TaskTemplate.Runtime")
    place = "TaskTemplate.Networks"
    for attachment in template.networks:
        if attachment.target in PREDEFINED_NETWORKS and attachment.target != "none":
            yield Need("host-namespaces", f"the nodes' own network {attachment.target}", place)
    ports = spec.ports
    if not template.networks and all(port.publish_mode == "host" for port in ports):
        setting = "no network of its stack, and so the nodes' own network bridge"
        yield Need("host-namespaces", setting, place)
    driver = template.log_driver
    if driver is not None and driver.name not in _LOCAL_LOGS:
        yield Need("log-drivers", f"the log driver {driver.name}", "TaskTemplate.LogDriver.Name")
    for number, published in enumerate(port.published_port for port in ports):
        if published in _SYSTEM_PORTS:
            place = f"EndpointSpec.Ports[{number}]"
            yield Need("ports", f"the published port {published}", place, f"{PORT}{published}")
    yield from _container_needs(stack_of(spec.labels), template.container)
    if template.extensions is not None:
        yield from _extension_needs(template.extensions.container)
    for member in unjudged_members(spec):
        yield _need_of_unjudged(member)


def _need_of_unjudged(member: str) -> Need:
    """Return equal needs for an extension in the task template, and for its source in the label."""
    name = member.removeprefix(f"TaskTemplate.{EXTENSIONS_MEMBER}.")
    is_of_api = name[:1].isupper()  # the members of our label are in lower case
    if is_of_api:
        return Need("privileged", name, name)
    return Need("privileged", name.replace("container.", ""), f"{PLACE}.{name}")


def _container_needs(stack: str, container: ContainerSpec) -> Iterator[Need]:
    for number, mount in enumerate(container.mounts):
        yield from _mount_needs(stack, mount, f"{CONTAINER}.Mounts[{number}]")
    for number, added in enumerate(container.capability_add):
        name = added.upper().removeprefix("CAP_")
        if name not in USUAL_CAPABILITIES:
            place = f"{CONTAINER}.CapabilityAdd[{number}]"
            yield Need("capabilities", f"the capability {added}", place, CAPABILITY + name)
    if container.oom_score_adj < 0:
        setting = f"the OOM score {container.oom_score_adj}"
        yield Need("unconfined", setting, f"{CONTAINER}.OomScoreAdj")
    privileges = container.privileges
    place = f"{CONTAINER}.Privileges"
    if privileges is None:
        return
    if privileges.credential_spec is not None or privileges.se_linux_context is not None:
        yield Need("unconfined", "own credential specs or SELinux labels", place)
    if privileges.seccomp is not None and privileges.seccomp.mode not in {"", "default"}:
        yield Need("unconfined", f"seccomp in mode {privileges.seccomp.mode}", place)
    if privileges.app_armor is not None and privileges.app_armor.mode not in {"", "default"}:
        yield Need("unconfined", f"AppArmor in mode {privileges.app_armor.mode}", place)


def _mount_needs(stack: str, mount: Mount, place: str) -> Iterator[Need]:
    source = mount.source
    if mount.type == "tmpfs":
        return
    if is_public_bind(mount):
        if not mount.read_only:
            setting = f"the writable mount of {source}, which needs no permission with :ro"
            yield Need("host-binds", setting, place)
        return
    if mount.type != "volume":
        yield Need("host-binds", f"the {mount.type} mount of {source}", place)
        return
    driver = mount.volume_options.driver_config if mount.volume_options else None
    if driver is not None and not is_plain_storage(driver):
        yield Need("host-binds", f"the volume {source} with a driver or options of its own", place)
    is_own = source.startswith(f"{stack}_") and "{{" not in source
    if source and not is_own:
        yield Need("volumes", f"the volume {source}", place, VOLUME + source)


def _extension_needs(container: ContainerExtensions) -> Iterator[Need]:
    for name in _NAMESPACES:
        value = getattr(container, name)
        if value not in _OF_THE_CONTAINER:
            yield Need("host-namespaces", f"{name}: {value}", f"{PLACE}.container.{name}")
    for name, permission in _PERMISSIONS.items():
        if getattr(container, name):
            yield Need(permission, name, f"{PLACE}.container.{name}")
    if container.runtime not in {"", USUAL_RUNTIME}:
        yield Need("unconfined", "runtime", f"{PLACE}.container.runtime")
