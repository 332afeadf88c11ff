"""Finds the settings with which no node could start a task.

Each rule stands for a refusal by both Docker Engine 20.10 and 28, their runtime, or the executor;
tests ask both engines. What only some engines or nodes refuse is left to them. Earlier releases
have accepted these settings, so a service that has such a setting may keep it (`services`).
"""

from collections.abc import Iterator
from typing import Final

from cluster.model.services.container import ContainerSpec, Driver, Mount, Ulimit
from cluster.model.services.resources import Limits
from cluster.model.services.service import TaskSpec
from cluster.rules.containers import CONTAINER, files_of
from cluster.rules.extensions import PLACE
from cluster.rules.problem import Problem, shown, suggestion
from stack.engine_api.extensions import ContainerExtensions

_Found = Iterator[tuple[str, str]]  # places and texts

_SETTINGS: Final = f"{PLACE}.container"
_LIMITS: Final = "TaskTemplate.Resources.Limits"
_MIB: Final = 1024 * 1024

# Engines refuse to start a container with values beyond these.
_MAX_OOM_SCORE_ADJ: Final = 1000
_MIN_MEMORY_LIMIT_BYTES: Final = 6 * _MIB
_MIN_NANO_CPUS: Final = 10_000_000
_MIN_CPU_PERIOD_US: Final = 1000
_MAX_CPU_PERIOD_US: Final = 1_000_000
_MIN_CPU_QUOTA_US: Final = 1000


_CAPABILITIES: Final = (
    "ALL", "AUDIT_CONTROL", "AUDIT_READ", "AUDIT_WRITE", "BLOCK_SUSPEND", "BPF",
    "CHECKPOINT_RESTORE", "CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID",
    "IPC_LOCK", "IPC_OWNER", "KILL", "LEASE", "LINUX_IMMUTABLE", "MAC_ADMIN", "MAC_OVERRIDE",
    "MKNOD", "NET_ADMIN", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_RAW", "PERFMON", "SETFCAP",
    "SETGID", "SETPCAP", "SETUID", "SYSLOG", "SYS_ADMIN", "SYS_BOOT", "SYS_CHROOT", "SYS_MODULE",
    "SYS_NICE", "SYS_PACCT", "SYS_PTRACE", "SYS_RAWIO", "SYS_RESOURCE", "SYS_TIME",
    "SYS_TTY_CONFIG", "WAKE_ALARM",
)  # fmt: skip
"""capabilities(7) of Linux 6."""

_ULIMITS: Final = (
    "as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc",
    "rss", "rtprio", "rttime", "sigpending", "stack",
)  # fmt: skip

_PER_CONTAINER_SYSCTLS: Final = (
    "fs.mqueue.", "kernel.domainname", "kernel.msg", "kernel.sem", "kernel.shm",
)  # fmt: skip
"""The prefixes of the sysctls in fs, kernel and vm that each container has for itself."""

_SECURITY_OPTIONS: Final = (
    "apparmor", "disable", "label", "no-new-privileges", "seccomp", "systempaths",
    "writable-cgroups",
)  # fmt: skip

_PROPAGATIONS: Final = ("private", "rprivate", "shared", "rshared", "slave", "rslave")
_VOLUME_OPTIONS: Final = ("device", "o", "size", "type")
_FILE_LOG_DRIVERS: Final = ("json-file", "local")
_LOG_OPTIONS: Final = (
    "cache-compress", "cache-disabled", "cache-max-file", "cache-max-size", "compress", "env",
    "env-regex", "labels", "labels-regex", "max-buffer-size", "max-file", "max-size", "mode", "tag",
)  # fmt: skip
"""The options of the log driver json-file. The driver local has some of them."""


def engine_problems(template: TaskSpec) -> Iterator[Problem]:
    """Yield what keeps every task of a template from starting. Its `extensions` must be set."""
    container = template.container
    assert template.extensions is not None
    settings = template.extensions.container
    limits = template.resources.limits if template.resources is not None else None
    is_in_host_network = any(one.target == "host" for one in template.networks)
    for found in (
        _of_process(container, settings),
        _of_windows(container),
        _of_capabilities(container),
        _of_ulimits(container.ulimits),
        _of_sysctls(container, settings, is_in_host_network=is_in_host_network),
        _of_memory(limits or Limits(), settings),
        _of_cpus(limits or Limits(), settings),
        _of_paths(container),
        _of_mounts(container.mounts),
        _of_logging(template.log_driver or Driver()),
    ):
        for place, text in found:
            yield Problem(place, text, "fails", may_stay=True)


def _of_process(container: ContainerSpec, settings: ContainerExtensions) -> _Found:
    if container.dir and not container.dir.startswith("/"):
        yield f"{CONTAINER}.Dir", f"{shown(container.dir)} is not an absolute path: begin it with /"
    if abs(container.oom_score_adj) > _MAX_OOM_SCORE_ADJ:
        yield f"{CONTAINER}.OomScoreAdj", f"{container.oom_score_adj} is not from -1000 to 1000"
    for number, option in enumerate(settings.security_opt):
        name = option.replace(":", "=").partition("=")[0]
        if name not in _SECURITY_OPTIONS:
            text = f"{shown(name)} is not a security option; {suggestion(name, _SECURITY_OPTIONS)}"
            yield f"{_SETTINGS}.security_opt[{number}]", text


def _of_windows(container: ContainerSpec) -> _Found:
    if container.isolation not in {"", "default"}:
        text = f"{shown(container.isolation)} is for Windows only: leave it out"
        yield f"{CONTAINER}.Isolation", text
    if container.privileges is not None and container.privileges.credential_spec is not None:
        text = "credential specs are for Windows only: leave it out"
        yield f"{CONTAINER}.Privileges.CredentialSpec", text


def _of_capabilities(container: ContainerSpec) -> _Found:
    for member, names in (("Add", container.capability_add), ("Drop", container.capability_drop)):
        for number, name in enumerate(names):
            word = name.upper().removeprefix("CAP_")
            if word not in _CAPABILITIES:
                text = f"{shown(word)} is not a capability; {suggestion(word, _CAPABILITIES)}"
                yield f"{CONTAINER}.Capability{member}[{number}]", text


def _of_ulimits(limits: tuple[Ulimit, ...]) -> _Found:
    for number, limit in enumerate(limits):
        place = f"{CONTAINER}.Ulimits[{number}]"
        name = limit.name.lower()
        if name not in _ULIMITS:
            yield place, f"{shown(limit.name)} is not a ulimit; {suggestion(name, _ULIMITS)}"
        elif limit.hard >= 0 and not 0 <= limit.soft <= limit.hard:  # below 0 is no limit
            text = f"the soft limit {limit.soft} of {name} is above the hard one, {limit.hard}"
            yield place, f"{text}: lower it, or raise the hard one"


def _of_sysctls(
    container: ContainerSpec, settings: ContainerExtensions, *, is_in_host_network: bool
) -> _Found:
    if settings.runtime not in {"", "runc"}:  # it may have a kernel of its own
        return
    of_the_node = ("fs.", "kernel.", "vm.", *(("net.",) if is_in_host_network else ()))
    for name in container.sysctls or ():
        if name.startswith(of_the_node) and not name.startswith(_PER_CONTAINER_SYSCTLS):
            text = f"{shown(name)} applies to the whole node: set it there, and leave it out here"
            yield f"{CONTAINER}.Sysctls[{name!r}]", text


def _of_memory(limits: Limits, settings: ContainerExtensions) -> _Found:
    memory = limits.memory_bytes
    with_swap = settings.memswap_limit
    if 0 < memory < _MIN_MEMORY_LIMIT_BYTES:
        yield f"{_LIMITS}.MemoryBytes", f"{memory} bytes: engines need a limit of at least 6MiB"
    if with_swap > 0 and not 0 < memory <= with_swap:
        text = f"{with_swap} bytes are memory and swap together: set a memory limit of at most that"
        yield f"{_SETTINGS}.memswap_limit", text


def _of_cpus(limits: Limits, settings: ContainerExtensions) -> _Found:
    period = settings.cpu_period
    quota = settings.cpu_quota
    if 0 < limits.nano_cpus < _MIN_NANO_CPUS:
        text = f"{limits.nano_cpus / 1e9:g}: engines need a limit of at least 0.01 CPUs"
        yield f"{_LIMITS}.NanoCPUs", text
    if limits.nano_cpus and (period > 0 or quota > 0):
        member = "cpu_period" if period > 0 else "cpu_quota"
        yield f"{_SETTINGS}.{member}", "it conflicts with a CPU limit: leave one of them out"
    if period > 0 and not _MIN_CPU_PERIOD_US <= period <= _MAX_CPU_PERIOD_US:
        yield f"{_SETTINGS}.cpu_period", f"{period} is not from 1000 to 1000000 microseconds"
    if 0 < quota < _MIN_CPU_QUOTA_US:
        yield f"{_SETTINGS}.cpu_quota", f"{quota} is below 1000 microseconds"


def _of_paths(container: ContainerSpec) -> _Found:
    """Check that mounts, secrets and configs each have a path of their own."""
    paths = [
        (f"{CONTAINER}.Mounts[{number}].Target", mount.target, f"a {mount.type} mount")
        for number, mount in enumerate(container.mounts)
    ]
    for kind, place, _, file in files_of(container):
        if file is not None:
            directory = (
                "/run/secrets/" if kind == "secret" and not file.name.startswith("/") else ""
            )
            paths.append((f"{place}.File.Name", f"{directory}{file.name}", f"a {kind}"))
    taken = {"/": "the image"}
    for place, path, what in paths:
        cleaned = "/" + "/".join(part for part in path.split("/") if part not in {"", "."})
        if cleaned in taken:
            yield place, f"{taken[cleaned]} is at {shown(cleaned)} already: choose another path"
        taken.setdefault(cleaned, what)


def _of_mounts(mounts: tuple[Mount, ...]) -> _Found:
    for number, mount in enumerate(mounts):
        place = f"{CONTAINER}.Mounts[{number}]"
        propagation = mount.bind_options.propagation if mount.bind_options is not None else ""
        if mount.type in {"image", "npipe"}:
            text = f"mounts of type {mount.type} are not supported: use bind, volume or tmpfs"
            yield f"{place}.Type", text
        elif mount.type == "bind" and propagation not in ("", *_PROPAGATIONS):
            text = f"{shown(propagation)} is unknown; {suggestion(propagation, _PROPAGATIONS)}"
            yield f"{place}.BindOptions.Propagation", text
        elif mount.type == "volume":
            yield from _of_volume(place, mount)


def _of_volume(place: str, mount: Mount) -> _Found:
    if mount.volume_options is None:
        return
    subpath = mount.volume_options.subpath
    driver = mount.volume_options.driver_config or Driver()
    if subpath.startswith(("/", "../")) or subpath == "..":
        text = f"{shown(subpath)} is not within the volume: write a relative path"
        yield f"{place}.VolumeOptions.Subpath", text
    if driver.name not in {"", "local"}:
        return
    place = f"{place}.VolumeOptions.DriverConfig.Options"
    options = driver.options or {}
    unknown = [name for name in options if name not in _VOLUME_OPTIONS]
    for name in unknown:
        text = f"the driver local has no option {shown(name)}; {suggestion(name, _VOLUME_OPTIONS)}"
        yield f"{place}.{name}", text
    missing = [name for name in ("type", "device") if name not in options]
    if missing and not unknown and options.keys() - {"size"}:
        yield place, f"the driver local needs {' and '.join(missing)} too, to mount something"


def _of_logging(driver: Driver) -> _Found:
    if driver.name not in _FILE_LOG_DRIVERS:
        return
    for name, value in (driver.options or {}).items():
        place = f"TaskTemplate.LogDriver.Options[{name!r}]"
        unit = value.lower().lstrip("0123456789.+e ").removesuffix("b").removesuffix("i")
        if name not in _LOG_OPTIONS:
            text = f"{driver.name} has no option {shown(name)}; {suggestion(name, _LOG_OPTIONS)}"
            yield place, text
        elif name == "max-size" and unit not in {"", "k", "m", "g", "t", "p"}:
            yield place, f"{shown(value)} is not a size: write it like 10m"
