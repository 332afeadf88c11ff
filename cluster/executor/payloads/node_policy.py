"""Checks container-create requests against what the node's owner forbids with ``stackd --forbid``.

`container` has the finished request checked, right before it is sent to the engine, so that no
spelling of a service gets around it. The managers cannot change it. For each setting the
harmless values are listed; everything else is forbidden.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from cluster.errors import InvalidArgument, PermissionDenied
from cluster.model.spec_struct import Json

FORBIDDABLE: Final[Mapping[str, str]] = {
    "privileged": "privileged containers",
    "host-binds": "mounts of the node's files and block devices, and volumes of other drivers",
    "host-namespaces": "the node's network, processes, IPC, host name, users and cgroups",
    "devices": "the node's devices, and drivers that give them",
    "capabilities": "capabilities beyond the engine's usual ones",
    "unconfined": "other seccomp, AppArmor and SELinux settings, runtimes and annotations than "
    "the engine's usual ones, and paths unmasked",
    "bridge": "the engine's own bridge, where plain containers are; it is also the network of "
    "services without any",
    "exec": "entering and changing the containers of its tasks through managers: exec, attach, cp, "
    "restart, kill and the like",
}
"""Each word of ``--forbid`` with what it forbids."""

_HARMLESS: Final = frozenset(
    {
        *("BlkioDeviceReadBps", "BlkioDeviceReadIOps", "BlkioDeviceWriteBps"),
        *("BlkioDeviceWriteIOps", "BlkioWeight", "BlkioWeightDevice", "CapDrop", "CpuCount"),
        *("CpuPercent", "CpuPeriod", "CpuQuota", "CpuRealtimePeriod", "CpuRealtimeRuntime"),
        *("CpuShares", "CpusetCpus", "Dns", "DnsOptions", "DnsSearch", "ExtraHosts", "GroupAdd"),
        *("Init", "LogConfig", "Memory", "MemorySwap", "MemorySwappiness", "NanoCpus"),
        *("OomKillDisable", "OomScoreAdj", "PidsLimit", "PortBindings", "ReadonlyRootfs"),
        *("RestartPolicy", "ShmSize", "StorageOpt", "Sysctls", "Tmpfs", "Ulimits"),
    }
)
"""Members of ``HostConfig`` that are harmless with any value."""

_NAMESPACES: Final = {
    "PidMode": ("process", {""}),
    "IpcMode": ("IPC", {"", "none", "private", "shareable"}),
    "UTSMode": ("UTS", {""}),
    "UsernsMode": ("user", {""}),
    "CgroupnsMode": ("cgroup", {"", "private"}),
}
"""Members that choose a namespace: its kind, and the values that make the container's own."""

_JUDGED: Final = frozenset(
    {"Privileged", "Mounts", "NetworkMode", "SecurityOpt", "MaskedPaths", "ReadonlyPaths"}
)
"""Members whose values are checked by code of their own."""

_WORD_OF: Final = {
    "CgroupParent": "host-namespaces",
    "Devices": "devices",
    "DeviceRequests": "devices",
    "DeviceCgroupRules": "devices",
    "CapAdd": "capabilities",
    "Runtime": "unconfined",
    "Annotations": "unconfined",
}
"""Members that give access to the node with any value, and the word that forbids each.

Members that are listed nowhere count as ``privileged``.
"""

_CONFINING: Final = frozenset({"no-new-privileges", "no-new-privileges=true", "seccomp=builtin"})

_FILE_SYSTEMS: Final = frozenset({"tmpfs", "nfs", "nfs3", "nfs4", "cifs", "smb3"})
"""Types of local volumes that expose nothing of the node, unless an option makes a bind mount."""

_OF_ALL: Final = (
    "defaults ro rw suid nosuid dev nodev exec noexec sync async dirsync mand nomand atime noatime "
    "diratime nodiratime relatime norelatime strictatime nostrictatime"
)
_OF_NFS: Final = (
    "soft softerr hard softreval nosoftreval intr nointr bg fg ac noac cto nocto acl noacl lock "
    "nolock tcp udp rdma rdirplus nordirplus resvport noresvport sharecache nosharecache fsc nofsc "
    "migration nomigration posix noposix"
)
_OF_CIFS: Final = (
    "guest forceuid noforceuid forcegid noforcegid perm noperm dynperm nodynperm setuids nosetuids "
    "serverino noserverino posixpaths noposixpaths unix nounix linux nolinux mapchars nomapchars "
    "mapposix nomapposix nocase ignorecase brl nobrl locallease sfu nosfu forcemandatorylock "
    "mfsymlinks nomfsymlinks user_xattr nouser_xattr cifsacl nocifsacl idsfromsid modefromsid "
    "noblocksend noautotune nostrictsync strictsync seal sign persistenthandles "
    "nopersistenthandles resilienthandles noresilienthandles multichannel nomultichannel "
    "domainauto multiuser rwpidforward nodelete nosparse nohandlecache"
)
_MOUNT_WORDS: Final = frozenset(f"{_OF_ALL} {_OF_NFS} {_OF_CIFS}".split())
"""Options without a value that do not change the type of a mount, as "bind" would."""


def parse_forbidden(text: str) -> frozenset[str]:
    """Read the words of ``--forbid``, separated by commas.

    Raises:
        InvalidArgument: a word is not in `FORBIDDABLE`.
    """
    words = frozenset(word.strip() for word in text.split(",") if word.strip())
    for word in sorted(words - FORBIDDABLE.keys()):
        raise InvalidArgument(f"{word!r} is not one of {', '.join(FORBIDDABLE)}")
    return words


def check_policy(
    payload: Json,
    forbidden: frozenset[str],
    *,
    networks: Collection[str] = (),
    further: Collection[str] = (),
) -> None:
    """Check a container-create request.

    `networks` has the engine's names of the task's cluster networks, which are always allowed.
    `further` has the networks that the container joins after its creation.

    Raises:
        PermissionDenied: this node forbids a setting; the message names it and a fix.
    """
    if not forbidden:
        return
    host = payload["HostConfig"]
    joined = [name for name in (host["NetworkMode"], *further) if name not in networks]
    for word, what in (*_network_accesses(joined), *_node_accesses(host)):
        if word in forbidden:
            raise PermissionDenied(
                f"this node forbids {what} (stackd --forbid {word}): remove it from the service, "
                "or keep the service off this node with a placement constraint"
            )


def _network_accesses(names: Collection[str]) -> Iterator[tuple[str, str]]:
    for name in names:
        if name == "bridge":
            yield "bridge", "the engine's own bridge, which services without networks get"
        elif name == "host":
            yield "host-namespaces", "the host's network namespace"
        elif name != "none":
            yield "host-namespaces", f"the network {name}"


def _node_accesses(host: Json) -> Iterator[tuple[str, str]]:
    """Yield the settings that give access to the node, each after the word that forbids it."""
    if host.get("Privileged"):
        yield "privileged", "privileged containers"
    for mount in host.get("Mounts", ()):
        if reach := _exposed_by(mount):
            yield "host-binds", reach
    for option in host.get("SecurityOpt", ()):
        if option.replace(":", "=", 1) not in _CONFINING:
            shown = "seccomp=(own profile)" if "{" in option else option
            yield "unconfined", f"the security option {shown}"
    if "MaskedPaths" in host or "ReadonlyPaths" in host:  # also empty ones: they mask nothing
        yield "unconfined", "the security option systempaths=unconfined"
    for name, (kind, own) in _NAMESPACES.items():
        if host.get(name, "") not in own:
            yield "host-namespaces", f"the {host[name]}'s {kind} namespace"
    for name, value in host.items():
        if value and name not in _HARMLESS | _NAMESPACES.keys() | _JUDGED:
            yield _WORD_OF.get(name, "privileged"), f"HostConfig.{name}{_shown(value)}"


def _exposed_by(mount: Json) -> str:
    """Name what a mount may expose of the node, "" for nothing."""
    if mount["Type"] not in {"tmpfs", "volume"}:
        return f"the {mount['Type']} mount of {mount.get('Source', '')}"
    driver = mount.get("VolumeOptions", {}).get("DriverConfig") or {}
    if driver.get("Name", "") not in {"", "local"}:
        return f"the volume driver {driver['Name']}"
    options = driver.get("Options") or {}
    kind = options.get("type") or "none"
    device = options.get("device") or "no device"
    if options and kind not in _FILE_SYSTEMS:
        return f"a volume of type {kind} over {device}"
    for word in options.get("o", "").split(","):
        if word and "=" not in word and word not in _MOUNT_WORDS:
            return f"the volume option {word} over {device}"
    return ""


def _shown(value: Any) -> str:
    """Return the value of a setting for a message, "" unless it is a name or a list of names."""
    if isinstance(value, str):
        return f" {value}"
    if isinstance(value, list) and value and all(isinstance(item, str) for item in value):
        return f" {', '.join(value)}"
    return ""
