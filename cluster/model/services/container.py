"""The container spec of a service's task template, as the Docker Engine API defines it."""

from collections.abc import Mapping
from typing import Final

import msgspec

from cluster.model.spec_struct import Labels, SpecStruct
from cluster.model.units import DurationNs, Uint32


class HealthCheck(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The health check of a container; durations in nanoseconds."""

    test: tuple[str, ...] = ()
    interval: DurationNs = 0
    timeout: DurationNs = 0
    retries: int = 0
    start_period: DurationNs = 0
    start_interval: DurationNs = 0


class BindOptions(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Options of a bind mount."""

    propagation: str = ""
    non_recursive: bool = False
    create_mountpoint: bool = False
    read_only_non_recursive: bool = False
    read_only_force_recursive: bool = False


class Driver(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A driver (of logs, volumes, secrets) and its options."""

    name: str = ""
    options: Mapping[str, str] | None = None


class VolumeOptions(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Options of a volume mount."""

    no_copy: bool = False
    labels: Labels | None = None
    driver_config: Driver | None = None
    subpath: str = ""


class TmpfsOptions(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Options of a tmpfs mount; `mode` holds permission bits as a decimal number."""

    size_bytes: int = 0
    mode: Uint32 = 0
    options: tuple[tuple[str, ...], ...] = ()


class Mount(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A mount of a task's container."""

    type: str = "volume"
    source: str = ""
    target: str = ""
    read_only: bool = False
    consistency: str = ""
    bind_options: BindOptions | None = None
    volume_options: VolumeOptions | None = None
    tmpfs_options: TmpfsOptions | None = None


class DnsConfig(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Resolver settings of the container."""

    nameservers: tuple[str, ...] = ()
    search: tuple[str, ...] = ()
    options: tuple[str, ...] = ()


class FileTarget(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The file of a secret or config in the container; `mode` as a decimal number."""

    name: str = ""
    uid: str = msgspec.field(default="", name="UID")
    gid: str = msgspec.field(default="", name="GID")
    mode: Uint32 = 0


_LAST_OWNER: Final = 2**32 - 2  # the next number means "unchanged" to the kernel
_OWNER_DIGITS: Final = 10


def owner_number(text: str) -> int | None:
    """Return the user or group ID of a file, 0 for an empty text, None for an invalid one."""
    if not text:
        return 0
    if not (text.isascii() and text.isdigit() and len(text) <= _OWNER_DIGITS):
        return None
    number = int(text)
    return number if number <= _LAST_OWNER else None


class SecretReference(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A secret that a container uses."""

    file: FileTarget | None = None
    secret_id: str = msgspec.field(default="", name="SecretID")
    secret_name: str = ""


class RuntimeTarget(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Marks a config for the container runtime; it has no members."""


class ConfigReference(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A config that a container uses."""

    file: FileTarget | None = None
    runtime: RuntimeTarget | None = None
    config_id: str = msgspec.field(default="", name="ConfigID")
    config_name: str = ""


class Ulimit(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A resource limit of the container's processes."""

    name: str = ""
    soft: int = 0
    hard: int = 0


class CredentialSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Credential spec of Windows containers."""

    config: str = ""
    file: str = ""
    registry: str = ""


class SelinuxContext(SpecStruct, frozen=True, kw_only=True, gc=False):
    """SELinux labels of the container."""

    disable: bool = False
    user: str = ""
    role: str = ""
    type: str = ""
    level: str = ""


class SeccompOptions(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Seccomp mode: default, unconfined or custom with a base64 profile."""

    mode: str = ""
    profile: str = ""


class AppArmorOptions(SpecStruct, frozen=True, kw_only=True, gc=False):
    """AppArmor mode: default or disabled."""

    mode: str = ""


class Privileges(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Security options of the container."""

    credential_spec: CredentialSpec | None = None
    se_linux_context: SelinuxContext | None = msgspec.field(default=None, name="SELinuxContext")
    seccomp: SeccompOptions | None = None
    app_armor: AppArmorOptions | None = None
    no_new_privileges: bool = False


class ContainerSpec(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The container of a task; `stop_grace_period` in nanoseconds, absent means 10 s.

    `command` replaces the image's entrypoint, `args` its command: the Engine API's names.
    """

    image: str = ""
    labels: Labels | None = None
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    hostname: str = ""
    env: tuple[str, ...] = ()
    dir: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()
    privileges: Privileges | None = None
    init: bool | None = None
    stop_signal: str = ""
    tty: bool = msgspec.field(default=False, name="TTY")
    open_stdin: bool = False
    read_only: bool = False
    mounts: tuple[Mount, ...] = ()
    stop_grace_period: DurationNs | None = None
    health_check: HealthCheck | None = msgspec.field(default=None, name="Healthcheck")
    hosts: tuple[str, ...] = ()
    dns_config: DnsConfig | None = msgspec.field(default=None, name="DNSConfig")
    secrets: tuple[SecretReference, ...] = ()
    configs: tuple[ConfigReference, ...] = ()
    isolation: str = ""
    sysctls: Mapping[str, str] | None = None
    capability_add: tuple[str, ...] = ()
    capability_drop: tuple[str, ...] = ()
    ulimits: tuple[Ulimit, ...] = ()
    oom_score_adj: int = 0

    @property
    def has_own_check(self) -> bool:
        """Whether it names a command for the health check; otherwise its image may have one."""
        return self.health_check is not None and self.health_check.test[:1] not in {(), ("NONE",)}
