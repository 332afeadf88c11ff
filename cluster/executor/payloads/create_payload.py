"""Turns a task into the engine's container-create request, which `container_creation` sends.

`extension_payload` adds the settings beyond Docker Swarm's services, `network_payload` the
cluster's networks. Settings that this version or the engine does not support are refused by name:
a container must not silently lack what its service demands.
"""

import base64
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from msgspec import to_builtins
from msgspec.structs import replace

from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument, Unimplemented
from cluster.executor.payloads.extension_payload import (
    ENDPOINTS_HAVE_MACS,
    UNMASKED,
    config_settings,
    host_ips,
    host_settings,
    newer_settings,
)
from cluster.executor.payloads.preview_payload import with_preview_limits
from cluster.executor.payloads.template_context import TemplateContext
from cluster.model.ids import ClusterId
from cluster.model.networks.network_view import OWN_OPTIONS
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.container import ContainerSpec, Driver, HealthCheck, Mount, Privileges
from cluster.model.services.resources import ResourceRequirements
from cluster.model.services.timetable import schedule_of
from cluster.model.spec_struct import Json, kept
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS
from stack.engine_api import well_known
from stack.engine_api.backup_policy import without_policy
from stack.engine_api.previews import PREVIEW_LABEL

CLUSTER_LABEL: Final = "com.stackyard.cluster"
HAS_START_INTERVAL: Final = ApiVersion(1, 44)
HAS_SUBPATHS: Final = ApiVersion(1, 45)
_MOUNT_TARGET: Final = "ContainerSpec.Mounts target"


def create_payload(
    task: Task, node: NodeDescription, cluster_id: ClusterId, api_version: ApiVersion
) -> Json:
    """Return the body of ``POST /containers/create`` for a task, without secrets and configs.

    An engine with an older `api_version` would ignore newer settings, so they are refused here.

    Raises:
        InvalidArgument: the spec is invalid.
        Unimplemented: this version or the engine does not support a setting.
    """
    spec = task.spec.container_spec
    if spec is None:
        raise InvalidArgument("TaskTemplate.ContainerSpec: is missing")
    _refuse_unsupported(task, spec, api_version)
    templates = TemplateContext(task, node)
    config: Json = {
        "Image": spec.image,
        "Labels": _labels(task, spec, cluster_id),
        "HostConfig": _host_config(task, spec, templates),
        **config_settings(extensions_of(task.spec).container, api_version),
        **kept(
            ExposedPorts={key: {} for key in _port_bindings(task)},
            Entrypoint=list(spec.command),
            Cmd=list(spec.args),
            Env=[*_env(spec.env, templates), *_given_resources(task)],
            Hostname=templates.fill(spec.hostname, "ContainerSpec.Hostname"),
            User=spec.user,
            WorkingDir=spec.dir,
            Tty=spec.tty,
            OpenStdin=spec.open_stdin,
            StdinOnce=spec.open_stdin and task.one_off is not None,  # passes on the input's end
            StopSignal=spec.stop_signal,
            Healthcheck=_healthcheck(task, spec.health_check, api_version),
        ),
    }
    if spec.command == well_known.NO_ENTRYPOINT:
        config["Entrypoint"] = []  # as Compose sends it, so the image's command still applies
    if endpoint := _main_endpoint(task, api_version):
        main = config["HostConfig"]["NetworkMode"]
        config["NetworkingConfig"] = {"EndpointsConfig": {main: endpoint}}
    if spec.stop_grace_period is not None:
        config["StopTimeout"] = -(-spec.stop_grace_period // SECOND_NS)  # whole seconds, rounded up
    if PREVIEW_LABEL in (task.service_labels or ()):
        config["HostConfig"] = with_preview_limits(config["HostConfig"])
    return config


def stop_grace_s(task: Task) -> float:
    """Return how long a task's container may take to stop, in seconds."""
    return task.spec.stop_grace_ns / SECOND_NS


def _refuse_unsupported(task: Task, spec: ContainerSpec, api_version: ApiVersion) -> None:
    if unsupported := next(_unsupported_settings(task, spec), ""):
        raise Unimplemented(
            f"{unsupported}: not supported by this version; remove it from the service"
        )
    container = extensions_of(task.spec).container
    filled = {one.volume for one in container.volume_fills} | {""}  # see `volume_fills`
    for what, needed in (*_needs_newer_api(spec, filled), *newer_settings(container)):
        if api_version < needed:
            raise Unimplemented(
                f"{what}: needs an engine with API {needed}; this node's engine has {api_version}"
            )


def _unsupported_settings(task: Task, spec: ContainerSpec) -> Iterator[str]:
    """Yield the names of a task's settings that this version cannot run on any engine."""
    if task.spec.runtime not in {"", "container"}:
        yield f"TaskTemplate.Runtime {task.spec.runtime!r}"
    if spec.privileges is not None and spec.privileges.credential_spec:
        yield "ContainerSpec.Privileges.CredentialSpec"
    if spec.isolation not in {"", "default"}:
        yield f"ContainerSpec.Isolation {spec.isolation!r}"
    for mount in spec.mounts:
        if mount.type not in {"bind", "volume", "tmpfs"}:
            yield f"ContainerSpec.Mounts type {mount.type!r}"


def _needs_newer_api(spec: ContainerSpec, filled: set[str]) -> Iterable[tuple[str, ApiVersion]]:
    for mount in spec.mounts:
        bind = mount.bind_options
        volume = mount.volume_options
        if bind is not None and bind.create_mountpoint:
            yield "BindOptions.CreateMountpoint", ApiVersion(1, 42)
        if bind is not None and (bind.read_only_non_recursive or bind.read_only_force_recursive):
            yield "BindOptions.ReadOnlyNonRecursive and ReadOnlyForceRecursive", ApiVersion(1, 44)
        if volume and volume.subpath and not (volume.no_copy and mount.source in filled):
            yield "VolumeOptions.Subpath", HAS_SUBPATHS


def _labels(task: Task, spec: ContainerSpec, cluster_id: ClusterId) -> Mapping[str, str]:
    return {
        **(spec.labels or {}),
        well_known.NODE_ID_LABEL: task.node_id,
        well_known.SERVICE_ID_LABEL: task.service_id,
        "com.docker.swarm.service.name": task.service_name,
        "com.docker.swarm.task": "",
        well_known.TASK_ID_LABEL: task.id,
        "com.docker.swarm.task.name": task.container_name,
        CLUSTER_LABEL: cluster_id,
    }


def _host_config(task: Task, spec: ContainerSpec, templates: TemplateContext) -> Json:
    dns = spec.dns_config
    log = task.spec.log_driver or task.default_log_driver
    extensions = extensions_of(task.spec).container
    security = [option for option in extensions.security_opt if option != UNMASKED]
    as_tmpfs = [mount for mount in spec.mounts if _is_tmpfs_with_options(mount)]
    return {
        "RestartPolicy": {"Name": "no"},
        "NetworkMode": _network_mode(task),
        **_resources(task.spec.resources),
        **host_settings(extensions, task.assigned_generic_resources),
        **({} if spec.init is None else {"Init": spec.init}),  # False is not the engine's default
        **kept(
            PortBindings=_port_bindings(task),
            ReadonlyRootfs=spec.read_only,
            Mounts=[_mount(mount, templates) for mount in spec.mounts if mount not in as_tmpfs],
            Tmpfs={
                templates.fill(mount.target, _MOUNT_TARGET): _tmpfs_options(mount)
                for mount in as_tmpfs
            },
            CapAdd=list(spec.capability_add),
            CapDrop=list(spec.capability_drop),
            Sysctls=dict(spec.sysctls or {}),
            Ulimits=[{"Name": u.name, "Soft": u.soft, "Hard": u.hard} for u in spec.ulimits],
            Dns=list(dns.nameservers) if dns else [],
            DnsSearch=list(dns.search) if dns else [],
            DnsOptions=list(dns.options) if dns else [],
            ExtraHosts=list(_extra_hosts(spec.hosts)),
            GroupAdd=list(spec.groups),
            SecurityOpt=[*_security_options(spec.privileges), *security],
            OomScoreAdj=spec.oom_score_adj,
            LogConfig=log and {"Type": log.name, "Config": dict(log.options or {})},
        ),
    }


def _network_mode(task: Task) -> str:
    """Return the predefined network that the task names, otherwise the default bridge."""
    targets = (network.target for network in task.spec.networks)
    return next((one for one in targets if one in well_known.PREDEFINED_NETWORKS), "bridge")


def driver_options(task: Task, target: str) -> Json:
    """Return a service's driver options for one of its networks, named by `target`.

    Options of our own driver are left out: only the cluster sets them.
    """
    options: Json = {}
    for network in task.spec.networks:
        if network.target == target:
            options.update(network.driver_opts or {})
    return {k: v for k, v in options.items() if not k.startswith(OWN_OPTIONS)}


def _main_endpoint(task: Task, api_version: ApiVersion) -> Json:
    """Return the ``EndpointSettings`` of the network that is the container's `NetworkMode`."""
    container = extensions_of(task.spec).container
    mac = container.mac_address if api_version >= ENDPOINTS_HAVE_MACS else ""
    mode = _network_mode(task)
    return kept(MacAddress=mac, DriverOpts=driver_options(task, mode) if mode == "bridge" else {})


def _resources(requirements: ResourceRequirements | None) -> Json:
    """Return the limits; reservations only matter to the scheduler."""
    if requirements is None or requirements.limits is None:
        return {}
    limits = requirements.limits
    return kept(Memory=limits.memory_bytes, NanoCpus=limits.nano_cpus, PidsLimit=limits.pids)


def _port_bindings(task: Task) -> Json:
    """Publish the host-mode ports; published port 0 lets the engine choose."""
    bindings: dict[str, list[Json]] = {}
    for port in task.endpoint_spec.ports if task.endpoint_spec else ():
        if port.publish_mode == "host":
            protocol = port.protocol or "tcp"
            published = str(port.published_port) if port.published_port else ""
            bindings.setdefault(f"{port.target_port}/{protocol}", []).extend(
                kept(HostIp=address) | {"HostPort": published}
                for address in host_ips(task, port.target_port, port.published_port, protocol)
            )
    return bindings


def _env(entries: Iterable[str], templates: TemplateContext) -> list[str]:
    filled = []
    for index, entry in enumerate(entries):
        name, sign, value = entry.partition("=")
        if not name:
            raise InvalidArgument(f"ContainerSpec.Env[{index}]: has no name before its value")
        filled.append(f"{name}{sign}{templates.fill(value, f'ContainerSpec.Env {name}')}")
    return filled


def _given_resources(task: Task) -> Iterable[str]:
    """Yield the variables of Docker Swarm that name the task's generic resources."""
    by_kind: dict[str, list[str]] = {}
    for resource in task.assigned_generic_resources:
        if (named := resource.named_resource_spec) is not None:
            by_kind.setdefault(named.kind, []).append(named.value)
        elif (discrete := resource.discrete_resource_spec) is not None:
            by_kind.setdefault(discrete.kind, []).append(str(discrete.value))
    for kind, values in by_kind.items():
        yield f"DOCKER_RESOURCE_{kind.upper()}={','.join(values)}"


def _healthcheck(task: Task, check: HealthCheck | None, api_version: ApiVersion) -> Json:
    """Return the check; older engines have no separate interval for the start period."""
    if task.is_of_job and schedule_of(task.service_labels) and not (check and check.test):
        return {"Test": ["NONE"]}  # the image's check is for its server, and would end a long run
    if check is None:
        return {}
    if api_version < HAS_START_INTERVAL:
        check = replace(check, start_interval=0)
    return kept(**{**to_builtins(check), "Test": list(check.test)})


def _mount(mount: Mount, templates: TemplateContext) -> Json:
    target = templates.fill(mount.target, _MOUNT_TARGET)
    bind = mount.bind_options
    volume = mount.volume_options
    tmpfs = mount.tmpfs_options
    options: Json = {}
    if mount.type == "bind" and bind is not None:
        options["BindOptions"] = to_builtins(bind)
    if mount.type == "volume" and volume is not None:
        driver = volume.driver_config or Driver()
        place = f"ContainerSpec.Mounts {target}"
        options["VolumeOptions"] = kept(
            NoCopy=volume.no_copy,
            Labels=_filled(without_policy(volume.labels), templates, f"{place} label"),
            DriverConfig=kept(
                Name=driver.name, Options=_filled(driver.options, templates, f"{place} option")
            ),
            Subpath=volume.subpath,
        )
    if mount.type == "tmpfs" and tmpfs is not None:
        options["TmpfsOptions"] = kept(SizeBytes=tmpfs.size_bytes, Mode=tmpfs.mode)
    return {
        "Type": mount.type,
        "Target": target,
        **kept(
            Source=templates.fill(mount.source, f"ContainerSpec.Mounts {target} source"),
            ReadOnly=mount.read_only,
            Consistency=mount.consistency,
        ),
        **options,
    }


def _filled(
    texts: Mapping[str, str] | None, templates: TemplateContext, place: str
) -> dict[str, str]:
    return {name: templates.fill(text, f"{place} {name}") for name, text in (texts or {}).items()}


def _is_tmpfs_with_options(mount: Mount) -> bool:
    """Whether a mount must go into ``HostConfig.Tmpfs``, as ``Mounts`` allows only (no)exec."""
    options = mount.tmpfs_options
    return mount.type == "tmpfs" and options is not None and bool(options.options)


def _tmpfs_options(mount: Mount) -> str:
    options = mount.tmpfs_options
    assert options is not None
    words = ["ro"] if mount.read_only else []
    if options.size_bytes:
        words.append(f"size={options.size_bytes}")
    if options.mode:
        words.append(f"mode={options.mode:o}")
    return ",".join((*words, *("=".join(option) for option in options.options)))


def _extra_hosts(entries: Iterable[str]) -> Iterable[str]:
    """Turn lines of a hosts file (address, then names) into the engine's ``name:address``."""
    for index, entry in enumerate(entries):
        address, *names = entry.split() or [""]
        if not names:
            raise InvalidArgument(
                f"ContainerSpec.Hosts[{index}]: {entry!r} is not an address and a name"
            )
        yield from (f"{name}:{address}" for name in names)


def _security_options(privileges: Privileges | None) -> list[str]:
    if privileges is None:
        return []
    options = []
    selinux = privileges.se_linux_context
    if selinux is not None and selinux.disable:
        options.append("label=disable")
    elif selinux is not None:
        parts = kept(user=selinux.user, role=selinux.role, type=selinux.type, level=selinux.level)
        options += [f"label={name}:{value}" for name, value in parts.items()]
    if privileges.seccomp is not None:
        options += _seccomp(privileges.seccomp.mode, privileges.seccomp.profile)
    if privileges.app_armor is not None and privileges.app_armor.mode == "disabled":
        options.append("apparmor=unconfined")
    if privileges.no_new_privileges:
        options.append("no-new-privileges")
    return options


def _seccomp(mode: str, profile: str) -> list[str]:
    place = "ContainerSpec.Privileges.Seccomp"
    if mode in {"", "default"}:
        return []
    if mode == "unconfined":
        return ["seccomp=unconfined"]
    if mode != "custom":
        raise InvalidArgument(f"{place}.Mode: {mode!r} is not one of default, unconfined, custom")
    try:
        return [f"seccomp={base64.b64decode(profile, validate=True).decode()}"]
    except ValueError as error:
        raise InvalidArgument(f"{place}.Profile: is not base64-encoded JSON") from error
