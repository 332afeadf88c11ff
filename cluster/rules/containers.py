"""Validates a task's container, its mounts and files, and its resources.

`services` applies these rules to a service and to each of its `pre_start` steps. Problems never
show the value of an environment variable.
"""

import re
from collections.abc import Iterator
from typing import Final
lazy import base64  # `stack` starts faster without it
lazy import ipaddress  # `stack` starts faster without it

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.services.container import (
    ContainerSpec,
    FileTarget,
    HealthCheck,
    Mount,
    SeccompOptions,
    owner_number,
)
from cluster.model.services.resources import (
    GenericResource,
    Limits,
    ResourceRequirements,
    Resources,
)
from cluster.model.units import MILLISECOND_NS
from cluster.rules.images import image_problems
from cluster.rules.problem import Problem, of_error, unplaced
from stack.engine_api.backup_policy import without_policy
lazy from cluster.model.tasks import task_templates  # `stack` starts faster without it

CONTAINER: Final = "TaskTemplate.ContainerSpec"

_MIN_MEMORY_BYTES: Final = 4 * 1024 * 1024
_MIN_NANO_CPUS: Final = 1_000_000
_MOUNT_TYPES: Final = ("bind", "volume", "tmpfs", "npipe", "cluster", "image")
_SECCOMP_MODES: Final = ("", "default", "unconfined", "custom")
_HOST_GATEWAY: Final = "host-gateway"  # the engine replaces it with its own address
_NO_TEMPLATE: Final = '; write {{"{{"}} for braces that begin no template'

_MAX_SIGNAL: Final = 64
_SIGNAL_DIGITS: Final = 3
_SIGNAL: Final = re.compile(
    r"ABRT|ALRM|BUS|CHLD|CLD|CONT|FPE|HUP|ILL|INT|IO|IOT|KILL|PIPE|POLL|PROF|PWR|QUIT|SEGV|STKFLT|"
    r"STOP|SYS|TERM|TRAP|TSTP|TTIN|TTOU|URG|USR1|USR2|VTALRM|WINCH|XCPU|XFSZ|"
    r"RTMIN(?:\+(?:[1-9]|1[0-5]))?|RTMAX(?:-(?:[1-9]|1[0-4]))?"
)


def container_problems(container: ContainerSpec) -> Iterator[Problem]:
    """Yield the problems of a container, apart from its secrets and configs."""
    yield from image_problems(f"{CONTAINER}.Image", container.image)
    if container.stop_grace_period is not None and container.stop_grace_period < 0:
        yield Problem(f"{CONTAINER}.StopGracePeriod", "a negative duration")
    yield from _of_mounts(container.mounts)
    yield from _of_template(f"{CONTAINER}.Hostname", container.hostname)
    for number, text in enumerate(container.env):
        yield from _of_variable(f"{CONTAINER}.Env[{number}]", text)
    for number, mount in enumerate(container.mounts):
        yield from _of_mount_templates(f"{CONTAINER}.Mounts[{number}]", mount)
    for number, entry in enumerate(container.hosts):
        yield from _of_host(f"{CONTAINER}.Hosts[{number}]", entry)
    if container.stop_signal and not _is_signal(container.stop_signal):
        yield Problem(
            f"{CONTAINER}.StopSignal",
            f"invalid signal: {container.stop_signal!r}; give a name, such as SIGTERM, or a number "
            f"from 1 to {_MAX_SIGNAL}",
        )
    if container.health_check is not None:
        yield from _of_health_check(container.health_check)
    if container.privileges is not None and container.privileges.seccomp is not None:
        yield from _of_seccomp(container.privileges.seccomp)


def _of_mounts(mounts: tuple[Mount, ...]) -> Iterator[Problem]:
    targets = set()
    for number, mount in enumerate(mounts):
        place = f"{CONTAINER}.Mounts[{number}]"
        if mount.type not in _MOUNT_TYPES:
            yield Problem(f"{place}.Type", f"{mount.type!r} is not one of bind, volume, tmpfs")
        if mount.type == "cluster":
            yield Problem(f"{place}.Type", "cluster volumes are not supported", "unsupported")
        if not mount.target:
            yield Problem(f"{place}.Target", "it is required")
        if mount.type == "bind" and not mount.source.startswith("/"):
            yield Problem(f"{place}.Source", f"{mount.source!r} is not an absolute path")
        if mount.target in targets:
            yield Problem(f"{place}.Target", f"duplicate mount point: {mount.target}")
        targets.add(mount.target)


def _of_template(place: str, text: str) -> Iterator[Problem]:
    if "{{" in text:
        try:
            task_templates.check(text, place)
        except InvalidArgument as error:
            yield of_error(error, place, _NO_TEMPLATE)


def _of_variable(place: str, text: str) -> Iterator[Problem]:
    name, _, value = text.partition("=")
    if not name:
        yield Problem(place, "a variable without a name")
    if "\n" in name or "\r" in name:
        yield Problem(place, "the name of the variable holds a line break: leave it out")
    yield from _of_template(place, value)


def _of_mount_templates(place: str, mount: Mount) -> Iterator[Problem]:
    """Check the templates of a mount, and its target, which may begin with a template."""
    yield from _of_template(f"{place}.Source", mount.source)
    yield from _of_template(f"{place}.Target", mount.target)
    if (volume := mount.volume_options) is not None:
        options = volume.driver_config.options if volume.driver_config is not None else None
        labels = without_policy(volume.labels)
        for kind, texts in (("Labels", labels), ("DriverConfig.Options", options)):
            for name, text in (texts or {}).items():
                yield from _of_template(f"{place}.VolumeOptions.{kind}.{name}", text)
    target = mount.target
    if target and not target.startswith(("/", "{{")):
        text = f"invalid mount target, must be an absolute path: {target!r}"
        drive = "; a name of one letter is read as a Windows drive" if target[1:2] == ":" else ""
        yield Problem(f"{place}.Target", text + drive)
    elif target and not target.strip("/."):
        yield Problem(f"{place}.Target", f"{target!r} is the container's root; mount below it")


def _of_host(place: str, entry: str) -> Iterator[Problem]:
    address, *names = entry.split() or [""]
    text = f"{entry!r} is not an IP address (or {_HOST_GATEWAY}) and a name"
    if not names:
        yield Problem(place, f"{text}: write it as in a hosts file, such as '10.0.0.5 database'")
    elif address != _HOST_GATEWAY and not ip_version(address.removeprefix("[").removesuffix("]")):
        aliases = "a service gets further names as aliases in its networks"
        yield Problem(place, f"{text}: give the address of {names[0]}; {aliases}")


def ip_version(text: str) -> int:
    """Return 4 or 6 for an IP address, 0 for any other text."""
    try:
        return ipaddress.ip_address(text).version
    except ValueError:
        return 0


def _is_signal(text: str) -> bool:
    if text.isascii() and text.isdigit() and len(text) <= _SIGNAL_DIGITS:
        return 1 <= int(text) <= _MAX_SIGNAL
    return _SIGNAL.fullmatch(text.upper().removeprefix("SIG")) is not None


def _of_health_check(check: HealthCheck) -> Iterator[Problem]:
    place = f"{CONTAINER}.Healthcheck"
    for name, duration_ns in (
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ):
        if duration_ns and duration_ns < MILLISECOND_NS:
            text = f"{duration_ns} ns: cannot be less than 1ms; 0 means the default"
            yield Problem(f"{place}.{name}", text)
    yield from negative_numbers(place, check)


def _of_seccomp(options: SeccompOptions) -> Iterator[Problem]:
    place = f"{CONTAINER}.Privileges.Seccomp"
    if options.mode not in _SECCOMP_MODES:
        modes = ", ".join(filter(None, _SECCOMP_MODES))
        yield Problem(f"{place}.Mode", f"{options.mode!r} is not one of {modes}")
    try:
        profile = base64.b64decode(options.profile, validate=True).decode()
        if options.mode == "custom":
            msgspec.json.decode(profile)
    except RecursionError, msgspec.DecodeError:
        yield Problem(f"{place}.Profile", "is no JSON text", "fails", may_stay=True)
    except ValueError:
        yield Problem(f"{place}.Profile", "is not base64-encoded JSON")


def negative_numbers(place: str, part: msgspec.Struct) -> Iterator[Problem]:
    """Check the durations and counts of a structure."""
    for name, member in zip(part.__struct_fields__, part.__struct_encode_fields__, strict=True):
        value = getattr(part, name)
        if isinstance(value, int) and value < 0:
            yield Problem(f"{place}.{member}", f"{value} is below 0")


# Secrets and configs


def files_of(container: ContainerSpec) -> Iterator[tuple[str, str, str, FileTarget | None]]:
    """Yield the secrets and configs of a container: kind, place, name, and the file there."""
    for number, secret in enumerate(container.secrets):
        yield "secret", f"{CONTAINER}.Secrets[{number}]", secret.secret_name, secret.file
    for number, config in enumerate(container.configs):
        if config.runtime is None:
            yield "config", f"{CONTAINER}.Configs[{number}]", config.config_name, config.file


def file_problems(container: ContainerSpec) -> Iterator[Problem]:
    """Yield the problems of the files that a container gets from secrets and configs."""
    for number, config in enumerate(container.configs):
        if config.runtime is not None:
            text = "credential specs are for Windows only: leave it out, or make the config a file"
            yield Problem(f"{CONTAINER}.Configs[{number}].Runtime", text, "unsupported")
    taken: dict[tuple[str, str], str] = {}
    for kind, place, name, file in files_of(container):
        if file is None or not file.name:
            yield Problem(f"{place}.File", f"malformed {kind} reference: no file target provided")
            continue
        for member, owner in (("UID", file.uid), ("GID", file.gid)):
            if owner_number(owner) is None:
                text = f"{owner!r} is not a numeric user or group ID"
                yield Problem(f"{place}.File.{member}", text)
        if (other := taken.get((kind, file.name))) is not None:
            yield unplaced(
                f"{place}.File.Name",
                f"{kind} references '{other}' and '{name}' have a conflicting target: "
                f"'{file.name}'",
            )
        taken[kind, file.name] = name


# Resources


def resource_problems(requirements: ResourceRequirements | None) -> Iterator[Problem]:
    """Yield the problems of a task's limits and reservations."""
    if requirements is None:
        return
    place = "TaskTemplate.Resources"
    limits = requirements.limits
    reservations = requirements.reservations
    if limits is not None:
        yield from _of_memory_and_cpus(f"{place}.Limits", limits)
    if reservations is not None:
        yield from _of_memory_and_cpus(f"{place}.Reservations", reservations)
        for number, resource in enumerate(reservations.generic_resources):
            yield from _of_generic(f"{place}.Reservations.GenericResources[{number}]", resource)
    if limits is not None and limits.pids < -1:
        yield Problem(f"{place}.Limits.Pids", f"{limits.pids} is below -1, which is no limit")


def _of_memory_and_cpus(place: str, resources: Limits | Resources) -> Iterator[Problem]:
    memory = resources.memory_bytes
    cpus = resources.nano_cpus
    is_limit = isinstance(resources, Limits)  # then `engine_limits` asks for more
    if memory and memory < _MIN_MEMORY_BYTES:
        text = f"invalid memory value {memory}: Must be at least 4MiB"
        more = ", and a limit 6MiB" if is_limit else ""
        yield Problem(f"{place}.MemoryBytes", text + more, message=f"{place}.MemoryBytes: {text}")
    if cpus and cpus < _MIN_NANO_CPUS:
        text = f"invalid cpu value {cpus / 1e9:g}: Must be at least 0.001"
        more = ", and a limit 0.01" if is_limit else ""
        yield Problem(f"{place}.NanoCPUs", text + more, message=f"{place}.NanoCPUs: {text}")


def _of_generic(place: str, resource: GenericResource) -> Iterator[Problem]:
    named = resource.named_resource_spec
    discrete = resource.discrete_resource_spec
    if (named is None) == (discrete is None):
        yield Problem(place, "give either NamedResourceSpec or DiscreteResourceSpec")
    if named is not None and not (named.kind and named.value):
        yield Problem(f"{place}.NamedResourceSpec", "Kind and Value are required")
    if discrete is not None and not discrete.kind:
        yield Problem(f"{place}.DiscreteResourceSpec.Kind", "it is required")
    if discrete is not None and discrete.value < 1:
        yield Problem(f"{place}.DiscreteResourceSpec.Value", f"{discrete.value} is below 1")
