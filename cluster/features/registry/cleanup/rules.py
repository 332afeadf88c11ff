"""Decides what a cleanup may remove, unless the leader says that it is needed.

The *pressure* says how much a node wants room: "none" in the regular cleanup, "filling" if that
finds a disk well filled, and "full" if the node is about to refuse or give up something. The higher
the pressure, the less is kept that would only save time.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final, Literal, NamedTuple

from cluster.commands.images.awaited_images import last_explicit_pushes
from cluster.model.images.image_origin import repository, tagged_name
from cluster.model.images.local_image import LocalImage
from cluster.model.images.pushed_image import PushedImage
from cluster.model.messages.node_images import BroughtImage, BuildPeriod
from cluster.model.units import SECOND_NS, DurationNs, Timestamp

Pressure = Literal["none", "filling", "full"]

FILLING_SHARE: Final = 0.75
"""A disk counts as filling from here, which is well before the doctor warns of it."""

PUSHED_SHARE: Final = 0.5
"""The same for the share of their limit that pushed images take."""

_HOUR_NS: Final = 3600 * SECOND_NS
_DAY_NS: Final = 24 * _HOUR_NS

PULLS_SPARED_NS: Final[Mapping[Pressure, DurationNs]] = {
    "none": _HOUR_NS,
    "filling": _HOUR_NS,
    "full": 0,
}
"""A deployment pulls the images of cron jobs before a service names them."""

BUILDS_SPARED_NS: Final = _HOUR_NS
"""A build that still has its name may be on its way to the managers."""

CACHE_SPARED_NS: Final[Mapping[Pressure, DurationNs]] = {
    "none": 7 * _DAY_NS,
    "filling": _DAY_NS,
    "full": 0,
}
"""How long the cache of a build stays after its last use."""

STORED_SPARED_NS: Final = _HOUR_NS
"""A copy from a registry is deployed by the command that has stored it."""

UNDEPLOYED_SPARED_NS: Final = _DAY_NS
"""A pipeline may wait for an approval between its build and its deployment."""


class CacheEntry(NamedTuple):
    """An entry of BuildKit's cache, or an unnamed image that the classic builder has left."""

    id: str
    created_at: Timestamp
    used_at: Timestamp


def expendable_images(
    images: Iterable[LocalImage],
    records: Mapping[str, BroughtImage],
    pressure: Pressure,
    now: Timestamp,
) -> list[LocalImage]:
    """Return the images that the cluster has brought, and that no user has given a name.

    The newest build of each repository stays, as the next build starts from it.
    """
    newest_builds: dict[str, Timestamp] = {}
    for build in (record for record in records.values() if record.is_built):
        for name in map(repository, build.tags):
            newest_builds[name] = max(build.at, newest_builds.get(name, build.at))
    found = []
    for image in images:
        record = records.get(image.id)
        tags = {tagged_name(tag) for tag in image.tags if "@" not in tag}
        if record is None or not tags.issubset(record.tags):
            continue
        spared_ns = PULLS_SPARED_NS[pressure]
        if record.is_built and tags:
            spared_ns = BUILDS_SPARED_NS
            if any(newest_builds[repository(tag)] == record.at for tag in tags):
                continue
        if abs(now - record.at) >= spared_ns:  # the clock may have been set back
            found.append(image)
    return found


def expendable_cache(
    entries: Iterable[CacheEntry],
    builds: Collection[BuildPeriod],
    pressure: Pressure,
    now: Timestamp,
) -> list[CacheEntry]:
    """Return the entries that builds of the cluster have created, and that none has used lately.

    The newest come first, because an entry stays as long as a later one is based on it.
    """
    unused = (one for one in entries if abs(now - one.used_at) >= CACHE_SPARED_NS[pressure])
    own = (one for one in unused if any(build.covers(one.created_at) for build in builds))
    return sorted(own, key=lambda entry: entry.created_at, reverse=True)


def expendable_pushes(records: Iterable[PushedImage], now: Timestamp) -> list[PushedImage]:
    """Return the pushed images that a manager under pressure need not keep for their whole week.

    A digest stays with all its names if one of them stays.
    """
    kept = [record for record in records if record.is_kept]
    awaited = {record.digest for record in kept if _awaits_deployment(record, now)}
    awaited |= last_explicit_pushes(kept)
    return [record for record in kept if record.digest not in awaited]


def _awaits_deployment(record: PushedImage, now: Timestamp) -> bool:
    if any(stamp.at >= record.pushed_at for stamp in record.deployments):
        return False
    age_ns = now - record.pushed_at
    if record.is_stored:
        return age_ns < STORED_SPARED_NS
    if record.pushed_explicitly_at:  # this may be the only copy, and nothing can build it again
        return True
    return age_ns < UNDEPLOYED_SPARED_NS
