"""Compares a stack with the one that a migration has deployed, before ``--undo``.

The old containers know nothing of later deployments: they start with their own images and mounts.
"""

from collections.abc import Iterable, Iterator, Mapping

from stack.engine.payloads import Json, mounts_of

Mounts = Mapping[str, Mapping[str, str]]
"""By service and target: the volume or path that is mounted, "" for an anonymous volume."""


def written_mounts(specs: Iterable[Json]) -> dict[str, dict[str, str]]:
    """Return the `Mounts` to which services may write."""
    found = {}
    for spec in specs:
        mounts = mounts_of(spec)
        written = (one for one in mounts if one["Type"] != "tmpfs" and not one.get("ReadOnly"))
        found[spec["Name"]] = {one["Target"]: one.get("Source", "") for one in written}
    return found


def moved_data(migrated: Mounts, specs: Iterable[Json]) -> Iterator[str]:
    """Yield a line for each mount whose current data is not where the old container looks."""
    for service, mounts in written_mounts(specs).items():
        for target, source in mounts.items():
            former = migrated.get(service, {}).get(target, source)
            if former != source:
                yield (
                    f"{service} keeps {target} in {source or 'an anonymous volume'} by now, and"
                    f" Compose would start on the older data in {former or 'an anonymous volume'}:"
                    " put the data back and deploy the former mount, or go on with --finish"
                )


def unknown_to_compose(
    migrated: Mounts, digests: Mapping[str, str], specs: Iterable[Json]
) -> Iterator[str]:
    """Yield a warning for each newer image and mount; `digests` are the migrated images'."""
    for spec in specs:
        service = spec["Name"]
        if service not in digests:
            yield f"{service} was added since the migration: Compose will not run it"
            continue
        digest = spec["TaskTemplate"]["ContainerSpec"]["Image"].partition("@")[2]
        if digest != digests[service]:
            yield f"{service} has got another image since: Compose will run the former one"
        for target, source in written_mounts([spec])[service].items():
            if source and target not in migrated.get(service, ()):
                yield f"{service} has got {source} since: Compose will not mount it"
