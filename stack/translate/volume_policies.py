"""Combines a stack's defaults for backups with the keys of each volume.

The defaults pass over storage that cannot have backups, with a note. A volume whose own keys ask
for backups keeps them, so that `cluster.rules` refuses it.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from stack.compose.types import Compose, Service, Volume
from stack.engine_api.backup_policy import ALL_VOLUMES, DEFAULTS_LABEL, BackupPolicy, with_defaults
from stack.engine_api.well_known import SCRATCH
from stack.translate.object_names import full_name


def policy_for(compose: Compose, service: Service, volume: Volume) -> BackupPolicy:
    """Return the policy of a volume, as a service mounts it."""
    own = volume.policy
    defaults = compose.volume_defaults
    if not own.is_wanted and (_is_disposable(volume) or _obstacle(service, volume)):
        return replace(own, is_off=False)  # it gets no default either, so it needs no label
    if not own.is_wanted and volume.external:  # the managers' default covers it, unless declined
        offsite = False if False in (own.offsite, defaults.offsite) else None
        return BackupPolicy(is_off=own.is_off or defaults.is_off, offsite=offsite)
    return with_defaults(own, volume.policy_members, defaults)


def defaults_label(compose: Compose, service: Service) -> dict[str, str]:
    """Return the label for a service's anonymous volumes; only replicas keep their data."""
    defaults = compose.volume_defaults
    if defaults == BackupPolicy() or service.deploy.mode != "replicated" or service.schedule:
        return {}
    return {DEFAULTS_LABEL: defaults.text()}


def without_failover(compose: Compose) -> tuple[str, ...]:
    """Return the volumes whose files say ``failover_after: never``, which no label shows."""
    member = "failover_after_s"
    if member in compose.default_members and not compose.volume_defaults.failover_after_s:
        return (ALL_VOLUMES,)
    return tuple(
        full_name(compose.name, volume)
        for volume in compose.volumes.values()
        if member in volume.policy_members and not volume.policy.failover_after_s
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
    if volume.driver not in ("", "local") or (volume.driver_opts or {}).get("device"):
        return "it has a driver or device: back up the underlying storage"
    if ".Node." in volume.name or ".Task.ID" in volume.name or (is_of_slot and is_job):
        return "it has no lasting name"
    if deploy.mode.startswith("global"):
        return f"{service.name} has one on each node"
    return ""
