"""Reads the cluster's table of paths into a `Layout`, and returns the table after a deployment.

The table records whether each mounted path of a stack is read-only files, a volume or a bind mount.
A volume is named after its path, so missing records can be derived from the cluster's volumes. That
is needed after ``stack run``, and after a deployment that ended before it wrote the table.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from stack.engine_api.host_paths import is_within
from stack.engine_api.path_records import PathRecord
from stack.project_files.bind_matching import bind_record, former_binds
from stack.project_files.layout import InVolume, Layout, OnHost


def read_records(layout: Layout) -> dict[str, PathRecord]:
    """Return the records of the stack, by the absolute paths on this machine."""
    stored = layout.facts.records
    found = former_binds(layout) if stored is None else stored
    records = {layout.local(one.path): one for one in found}
    for record in _held_binds(layout):
        records.setdefault(layout.local(record.path), record)
    for local, held in _existing_volumes(layout):
        record = records.get(local) or PathRecord(path=layout.relative(local), kind="volume")
        if stored is None and _was_copied(layout, record, held):
            record = replace(record, kind="volume", directory="", node_id="")
        records[local] = replace(record, volume=held.name, is_file=held.is_file)
    for path in layout.facts.sent:
        record = records.get(layout.local(path)) or PathRecord(path=path, kind="files")
        if record.volume not in layout.facts.mounted and record.kind != "bind":
            records[layout.local(path)] = replace(record, kind="files")
    return records


def new_records(layout: Layout) -> tuple[PathRecord, ...]:
    """Return the table once the layout is deployed; paths that keep data stay in it."""
    records = {
        local: replace(record, mounts=())
        for local, record in layout.records.items()
        if record.volume in layout.facts.volumes or record.kind == "bind"
    }
    for local in (*layout.data, *layout.sent):
        before = layout.records.get(local) or PathRecord(path=layout.relative(local), kind="files")
        uses = layout.uses_of(local)
        if local not in layout.data:
            uses = [one for one in uses if one.local == local]
        records[local] = replace(
            _updated_record(before, layout.data.get(local)),
            mounts=tuple(sorted({":".join(one.place) for one in uses if one.is_enabled})),
            passed_over={**before.passed_over, **layout.passed_over.get(local, {})},
        )
    return tuple(sorted(records.values(), key=lambda one: one.path))


def _updated_record(before: PathRecord, held: OnHost | InVolume | None) -> PathRecord:
    """Return a record changed to what the path has become; `held` is None for read-only files."""
    match held:
        case None | InVolume(is_copy=True):
            return replace(before, kind="files", is_declared=False)
        case OnHost(name, node_id, is_declared):
            bind = replace(before, kind="bind", is_declared=is_declared, left_at=0)
            return replace(bind, directory=name, node_id=node_id)
        case InVolume(name, _, is_file, taken):
            record = replace(before, kind="volume", volume=name, is_file=is_file, is_declared=False)
            if taken is not None:
                return replace(record, directory=taken.directory, node_id=taken.node_id)
            if before.kind != "volume":
                return replace(record, directory="", node_id="", left_at=0)
            return record


def _held_binds(layout: Layout) -> Iterator[PathRecord]:
    """Yield records for the bind mounts that a client of 0.4.0 has stored without records.

    Such a mount is tied to a node by a label, and its target is one at which the project mounts a
    path now. Without a record, the service would begin with an empty volume.
    """
    if layout.facts.records is None:
        return
    recorded = {one.directory for one in layout.facts.records if one.directory}
    held = {one.place: one for one in layout.facts.binds if one.held_on}
    for use in layout.uses:
        bind = held.get(use.place)
        if bind is not None and not any(is_within(bind.source, one) for one in recorded):
            yield bind_record(layout, use.local, bind.source)


def _existing_volumes(layout: Layout) -> list[tuple[str, InVolume]]:
    """Return the volumes that the cluster has for paths, with the mounted ones last.

    They are looked up by name, as the cluster may know only the name of a volume on a lost node.
    """
    facts = layout.facts
    paths = {one.path for one in facts.volumes.values() if one.path}
    for use in layout.uses if facts.volumes else ():
        names = layout.relative(use.local).split("/")
        paths.update("/".join(names[: end + 1]) for end in range(len(names)))
    possible = (
        (layout.local(path), layout.volume_for(path, is_file=is_file))
        for path in sorted(paths)
        for is_file in (False, True)
    )
    found = (one for one in possible if one[1].name in facts.volumes)
    return sorted(found, key=lambda one: one[1].name in facts.mounted)


def _was_copied(layout: Layout, record: PathRecord, held: InVolume) -> bool:
    """Whether services have left a directory for a volume, which 0.4.0 filled with a copy."""
    if record.kind != "bind" or record.directory in layout.facts.mounted:
        return False
    uses = layout.uses_of(layout.local(record.path))
    return held.name in layout.facts.mounted or any(one.path.is_on_hosts is False for one in uses)
