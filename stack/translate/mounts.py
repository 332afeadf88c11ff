"""Translates the mounts of a service, with the options of their volumes."""

from stack.compose.types import Compose, Mount, Service, Volume
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import BACKUPS_LABEL
from stack.engine_api.well_known import SHARED, VOLUME_LABEL
from stack.translate.json_members import filled
from stack.translate.object_names import full_name, labelled
from stack.translate.volume_policies import policy_for

SHARED_MEMORY = "/dev/shm"  # noqa: S108 (a mount point in the container)
_SHARED_WITH_OTHERS = ("host", "none", "shareable")

RECURSIVE = {
    "disabled": {"NonRecursive": True},
    "writable": {"ReadOnlyNonRecursive": True},
    "readonly": {"ReadOnlyForceRecursive": True},
}


def mount_payloads(compose: Compose, service: Service) -> list[Json]:
    """``ContainerSpec.Mounts``: those of the file, and one for the size of shared memory."""
    mounts = [_mount(compose, service, one) for one in service.mounts]
    if is_shared_memory_mounted(service):
        size = {"SizeBytes": service.container.shm_size}
        mounts.append({"Type": "tmpfs", "Target": SHARED_MEMORY, "TmpfsOptions": size})
    return mounts


def has_shared_volumes(compose: Compose, service: Service) -> bool:
    """Whether a service mounts a volume with ``x-stack: {shared: true}``."""
    named = (one.source for one in service.mounts if one.type == "volume" and one.source)
    return any(compose.volumes[key].role == SHARED for key in named)


def is_shared_memory_mounted(service: Service) -> bool:
    """Whether ``shm_size`` can be expressed as a tmpfs on /dev/shm.

    It cannot if ``ipc`` shares or disables that memory, as only the engine can set that up, nor if
    the file mounts something there.
    """
    return (
        service.container.shm_size > 0
        and service.container.ipc not in _SHARED_WITH_OTHERS
        and all(mount.target != SHARED_MEMORY for mount in service.mounts)
    )


def _mount(compose: Compose, service: Service, mount: Mount) -> Json:
    """One mount; volumes are made on each node when first used."""
    stack = compose.name
    volumes = compose.volumes
    payload = {
        "Type": mount.type,
        "Target": mount.target,
        **filled(
            {
                "Source": mount.source,
                "ReadOnly": mount.read_only or "ro" in mount.options,
                "Consistency": mount.consistency,
            }
        ),
    }
    match mount.type:
        case "bind":
            propagation = filled({"Propagation": mount.propagation})
            payload |= filled({"BindOptions": RECURSIVE.get(mount.recursive, {}) | propagation})
        case "tmpfs":
            payload |= filled({"TmpfsOptions": _tmpfs_options(mount)})
        case "volume" if mount.source:
            volume = volumes[mount.source]
            payload["Source"] = full_name(stack, volume)
            payload["VolumeOptions"] = _volume_options(compose, service, mount, volume)
        case "cluster":
            payload["ClusterOptions"] = {}
            if mount.source in volumes:  # otherwise a group of volumes
                payload["Source"] = full_name(stack, volumes[mount.source])
    return payload


def _tmpfs_options(mount: Mount) -> Json:
    words = [word for word in mount.options if word not in {"ro", "rw"}]
    return filled(
        {
            "SizeBytes": mount.size,
            "Mode": mount.mode,
            "Options": [word.split("=", 1) for word in words],
        }
    )


def _volume_options(compose: Compose, service: Service, mount: Mount, volume: Volume) -> Json:
    options = filled({"NoCopy": mount.nocopy, "Subpath": mount.subpath})
    own = policy_for(compose, service, volume).labels() | filled({VOLUME_LABEL: volume.role})
    if compose.is_preview and volume.policy.restore:  # to read a dump of another stack
        own[BACKUPS_LABEL] = volume.policy.text()
    if volume.external:
        return options | filled({"Labels": own})
    options["Labels"] = labelled(compose.name, {**volume.labels, **mount.labels, **own})
    if volume.driver or volume.driver_opts is not None:
        options["DriverConfig"] = filled({"Name": volume.driver, "Options": volume.driver_opts})
    return options
