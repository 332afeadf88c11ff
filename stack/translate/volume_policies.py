"""Combines a stack's defaults for backups with the keys of each volume.

The defaults pass over storage that cannot have backups, with a note. A volume whose own keys ask
for backups keeps them, so that `cluster.rules` refuses it.
"""

from collections.abc import Iterator

import msgspec

from stack.compose.types import Compose, Service, Volume
from stack.engine_api.backup_policy import ALL_VOLUMES, DEFAULTS_LABEL, BackupPolicy, with_defaults
from stack.engine_api.well_known import SCRATCH
from stack.translate.object_names import full_name


def policy_for(compose: Compose, service: Service, volume: Volume) -> BackupPolicy:
    """Return the policy of a volume, as a service mounts it."""
    if compose.volume_defaults == BackupPolicy():
        return volume.policy
    if not volume.policy.is_wanted and (_is_disposable(volume) or _obstacle(service, volume)):
        return volume.policy
    return with_defaults(volume.policy, volume.policy_members, compose.volume_defaults)


def defaults_label(compose: Compose, service: Service) -> dict[str, str]:
    """Return the label for a service's anonymous volumes; only replicas keep their data."""
    defaults = compose.volume_defaults
    if defaults == BackupPolicy() or service.deploy.mode != "replicated" or service.schedule:
        return {}
    return {DEFAULTS_LABEL: msgspec.json.encode(defaults).decode()}


def declining(compose: Compose, member: str) -> tuple[str, ...]:
    """Return the volumes whose files turn a member of the policy off, which no label shows."""
    if member in compose.default_members and not getattr(compose.volume_defaults, member):
        return (ALL_VOLUMES,)
    return tuple(
        full_name(compose.name, volume)
        for volume in compose.volumes.values()
        if member in volume.policy_members and not getattr(volume.policy, member)
    )


def passed_over(compose: Compose) -> Iterator[tuple[str, str]]:
    """Yield the key of each written volume that the defaults cannot protect, with the reason."""
    if not compose.volume_defaults.is_wanted:
        return
    for key, volume in compose.volumes.items():
        if _is_disposable(volume) or volume.policy.is_wanted or "backups" in volume.policy_members:
            continue
        writers = (
            service
            for service in compose.services
            for mount in service.mounts
            if mount.type == "volume" and mount.source == key and not mount.read_only
        )
        if reason := next(filter(None, (_obstacle(one, volume) for one in writers)), ""):
            yield key, reason


def _is_disposable(volume: Volume) -> bool:
    return volume.role == SCRATCH or (volume.driver_opts or {}).get("type") == "tmpfs"


def _obstacle(service: Service, volume: Volume) -> str:
    """Return why the defaults give a volume no backups, with the way out; "" if they do."""
    deploy = service.deploy
    is_of_slot = ".Task.Slot" in volume.name
    is_job = deploy.mode.endswith("-job") or bool(service.schedule)
    if volume.external:
        return "it is external: give it `backups` of its own"
    if volume.driver not in ("", "local") or (volume.driver_opts or {}).get("device"):
        return "it has a driver or device: back up the underlying storage"
    if ".Node." in volume.name or ".Task.ID" in volume.name or (is_of_slot and is_job):
        return "it has no lasting name"
    if deploy.mode.startswith("global"):
        return f"{service.name} has one on each node"
    return ""
