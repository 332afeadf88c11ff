"""Keeps the paths of a project on the data that the cluster has recorded for them.

The data is in a volume, or in a bind mount, which 0.4.0 stored for a relative path. A bind mount
stays until the user asks for a volume. That volume then takes the directory over, in place.

`local` is an absolute path on this machine, and `held` the volume that stands for it. A path
"travels" if its files are sent read-only in a secret.
"""

from msgspec.structs import replace

from stack.engine_api.host_paths import is_within, overlap
from stack.engine_api.path_records import PathRecord
from stack.project_files import own_node, two_places
from stack.project_files.content import READ_ONLY
from stack.project_files.facts import Node
from stack.project_files.layout import InVolume, Layout, OnHost, Taken
from stack.project_files.uses import Use


def keep_recorded(layout: Layout) -> None:
    """Add the recorded paths to `layout.data`, or warn that a mount no longer shows their data."""
    for local, record in sorted(layout.records.items()):
        if not layout.uses_of(local):
            _say_if_replaced(layout, local, record)
        elif record.kind == "bind" and _has_data_on_host(layout, record):
            _keep_bind(layout, local, record)
        elif record.volume in layout.facts.volumes:
            _keep_volume(layout, local, record)
    layout.data = {local: held for local, held in layout.data.items() if layout.uses_of(local)}
    for local, held in layout.volumes():
        if held.taken is None:
            layout.data[local] = _choose_volume_or_directory(layout, local, held)


def _say_if_replaced(layout: Layout, local: str, record: PathRecord) -> None:
    """Warn if a service now mounts another path at the target where it had this path's data.

    This covers services that were removed in between. The managers warn for those that still exist.
    """
    known = layout.facts.volumes.get(record.volume)
    if record.kind != "volume" or known is None or not known.has_data:
        return
    existing = {one.service for one in layout.facts.fills if one.volume == record.volume}
    for use in (one for one in layout.uses if one.is_enabled and one.is_written):
        if ":".join(use.place) in record.mounts and use.service.name not in existing:
            former = layout.shown(local)
            volume = layout.place_of(record.volume)
            text = f"{use.mount.target} was {former}, and the data stays in {volume}"
            layout.say("warning", use, text, f"to keep using it, mount {former} there")


def _has_data_on_host(layout: Layout, record: PathRecord) -> bool:
    """Whether a task has used the recorded directory; ``stack volume rm`` forgets that."""
    facts = layout.facts
    written = (one.source for one in facts.binds if one.is_written or not record.is_declared)
    return any(overlap(record.directory, one) for one in (*facts.homes, *written))


def _keep_bind(layout: Layout, local: str, record: PathRecord) -> None:
    """Decide in the layout what becomes of a path that is recorded as a bind mount.

    It stays a bind mount unless an outer path covers it, it is only read from now on, the project
    has moved with its data, a volume has data for it too, or the user asks for a volume.
    """
    facts = layout.facts
    uses = layout.uses_of(local)
    directory = record.directory
    holder = layout.holder_of(local)
    around = layout.data.get(holder)
    below = local.removeprefix(holder)
    if isinstance(around, OnHost) and (around.is_declared or around.name + below == directory):
        return
    if (
        isinstance(around, InVolume)
        and around.taken
        and around.taken.directory + below == directory
    ):
        return
    binds = [one for one in facts.binds if is_within(one.source, directory)]
    is_only_read = binds and not any(one.is_written for one in binds)
    is_asked = _is_volume_asked_for(layout, local, uses)
    if (is_asked or not is_only_read) and _travels_instead(layout, local, uses):
        if not is_only_read:
            layout.say_data_left(uses[0], directory)
        return
    home = facts.homes.get(directory)
    node = home or Node(record.node_id, facts.node_names.get(record.node_id, "its node"))
    if not binds and _has_moved(layout, local, node, directory):
        return
    volume = facts.volumes.get(record.volume)
    has_two = volume is not None and volume.has_data and volume.directory != directory
    held = layout.volume_for(record.path, is_file=record.is_file or _is_file(layout, local))
    if has_two and (is_asked or not binds):
        layout.data[local] = two_places.choose_place(layout, local, held, node, directory)
    elif is_asked:
        _convert_to_volume(layout, local, held, node, directory)
    else:
        layout.data[local] = OnHost(directory, node.id)
        text = f"{layout.shown(local)} stays {layout.place_of(directory)}, where its data is"
        if directory != local:
            text += ", and the files here are not used"
        instead = "`stack deploy --convert-mounts` makes a volume of it, without a copy"
        layout.say("note", uses[0], text, instead)


def _is_volume_asked_for(layout: Layout, local: str, uses: list[Use]) -> bool:
    choices = layout.choices
    if any(one.wants_volume or one.path.is_on_hosts is False for one in uses):
        return True
    if two_places.is_named(layout, local, (*choices.use_directory, *choices.use_volume)):
        return True
    can_be_volume = layout.disk.kind(local) != "special" and not any(u.is_propagated for u in uses)
    return choices.take_over and can_be_volume


def _is_file(layout: Layout, local: str) -> bool:
    return layout.disk.kind(local) == "file"


def _has_moved(layout: Layout, local: str, node: Node, directory: str) -> bool:
    """Whether the project was moved, with its data, to another directory of this node."""
    is_gone = directory != local and layout.disk.kind(directory) == "missing"
    return is_gone and own_node.node_with_data(layout, local, ()) == node


def _convert_to_volume(
    layout: Layout, local: str, held: InVolume, node: Node, directory: str
) -> None:
    """Have a volume take over the directory of a bind mount; that is an error without a node."""
    use = layout.uses_of(local)[0]
    shown = layout.shown(local)
    if not node.id:
        text = f"{shown} is {directory} on whichever node a task runs, so it cannot be one volume"
        layout.say("error", use, text, "add x-stack: {host_path: true} to keep the bind mount")
    else:
        layout.say(
            "note", use, f"{shown} becomes the volume {held.name}, of {directory} on {node.name}"
        )
    layout.data[local] = replace(held, taken=Taken(node.id, directory))


def _keep_volume(layout: Layout, local: str, record: PathRecord) -> None:
    """Keep a path in its recorded volume, or warn that the data there is no longer mounted."""
    uses = layout.uses_of(local)
    known = layout.facts.volumes[record.volume]
    is_mounted = record.volume in layout.facts.mounted
    around = layout.data.get(layout.holder_of(local))
    is_on_host = isinstance(around, OnHost) and (local in layout.data or not is_mounted)
    is_other_kind = layout.disk.kind(local) == ("directory" if record.is_file else "file")
    if is_on_host or is_other_kind or _travels_instead(layout, local, uses, is_mounted=is_mounted):
        if known.has_data and (is_mounted or record.kind == "volume"):
            layout.say_data_left(uses[0], record.volume)
    elif known.has_data or is_mounted:
        layout.data[local] = layout.volume_for(record.path, is_file=record.is_file)


def _travels_instead(
    layout: Layout, local: str, uses: list[Use], *, is_mounted: bool = False
) -> bool:
    """Whether a path is only read from now on, and the project has files for it.

    A volume that `is_mounted` lies within the sent files, so these do not stand for it.
    """
    if any(one.is_data for one in uses) or layout.holder_of(local):
        return False
    if not is_mounted and all(layout.relative(one.local) in layout.facts.sent for one in uses):
        return True
    paths = {max(local, one.local, key=len) for one in uses}
    contents = (layout.disk.read(one, (), READ_ONLY, layout.written) for one in paths)
    return all(not (one.is_empty or one.problem or one.is_large) for one in contents)


def _choose_volume_or_directory(layout: Layout, local: str, held: InVolume) -> InVolume:
    """Return the volume of a path, after looking for directories on nodes with other data for it.

    If both have data, the user must choose, and the layout gets an error until then. If only the
    directory has data, the volume takes it over or gets a copy.
    """
    known = layout.known(held)
    if known is None or layout.records[local].kind == "bind":  # `_keep_bind` has compared them
        return held
    running = _running_directory(layout, local, known.directory) if known.has_data else None
    if running is not None:
        return two_places.choose_place(layout, local, held, *running)
    node = own_node.node_with_data(layout, local, layout.below(local))
    if node is None:
        return held
    is_at_home = layout.facts.homes.get(held.name) == node
    is_file_left = held.is_file and held.name in layout.facts.mounted  # tasks write to the copy
    record = layout.records[local]
    # The table knows of a take-over before the node has reported it.
    is_recorded = (record.node_id, record.directory) == (node.id, local) and not record.left_at
    is_taken_over = known.directory == local or (is_recorded and not held.is_file)
    if is_taken_over and is_at_home and not is_file_left:
        return held
    if known.directory and is_at_home and _has_moved(layout, local, node, known.directory):
        return own_node.place_new_volume(layout, local, held)
    chosen = layout.choices.use_directory
    if known.has_data:
        chosen += layout.choices.use_volume
    is_comparable = known.content in {"given", "written"}
    is_chosen = two_places.is_named(layout, local, chosen)
    if is_comparable and not is_chosen and own_node.has_only_edits(layout, local, held):
        return held
    if known.has_data:
        return two_places.choose_place(layout, local, held, node, local)
    return own_node.place_new_volume(layout, local, held)


def _running_directory(layout: Layout, local: str, taken: str) -> tuple[Node, str] | None:
    """Return the node and directory to which a running service writes in place of the volume.

    That is a bind mount at a target where the path is to be mounted. The directory that the volume
    has `taken` over does not count, nor does the recorded one.
    """
    record = layout.records[local]
    places = {one.place for one in layout.uses if one.local == local}
    for bind in layout.facts.binds:
        node = layout.facts.homes.get(bind.source)
        is_own = bind.source in {taken, record.directory}
        if bind.place in places and bind.is_written and node is not None and not is_own:
            return node, bind.source
    return None
