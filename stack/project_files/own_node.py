"""Decides about the files that a path has on the node on which ``stack`` runs.

The cluster does not know who wrote these files. Those that git tracks are the project's, and any
other may be the data of containers that Compose ran. A directory with such data is taken over: it
becomes the volume in place. A single file is taken over by a copy, unless it is text.

`local` is an absolute path on this machine, and `held` is the volume that stands for it.
"""

import posixpath
from collections.abc import Collection

from msgspec.structs import replace

from stack.engine_api.file_comparison import Comparison
from stack.engine_api.host_paths import is_within, may_hold_data, overlap
from stack.engine_api.project_files import Archive
from stack.project_files import two_places
from stack.project_files.cluster import Question
from stack.project_files.content import LARGE, WRITABLE, Content
from stack.project_files.facts import Node
from stack.project_files.layout import InVolume, Layout, OnHost, Taken, some
from stack.project_files.uses import fits_one_node, joined_with
from stack.translate.object_names import full_name


def node_with_data(layout: Layout, local: str, without: Collection[str]) -> Node | None:
    """Return the node on which ``stack`` runs, if a path may hold containers' data there.

    Files do not count if the cluster's record of the path accounts for them already. With
    ``host_path: false``, and in a runner's checkout, all files are the project's, as on any other
    machine. A preview never gets such data; see `has_others_data`.
    """
    if layout.compose.is_preview or layout.disk.kind(local) == "missing":
        return None
    if any(one.path.is_on_hosts is False for one in layout.uses_of(local)):
        return None
    node = layout.cluster.own_node(local)
    if isinstance(node, str) or _is_cleaned_by_runner(layout, local):
        return None
    since_ns = two_places.passed_over_until(layout, local, node, local)
    if two_places.is_named(layout, local, layout.choices.use_directory):
        since_ns = 0
    return node if layout.disk.has_untracked(local, without, since_ns) else None


def _is_cleaned_by_runner(layout: Layout, local: str) -> bool:
    """Whether the next job of a pipeline would delete what containers write to a path.

    A migration and the options that name a directory know that it has data all the same.
    """
    choices = layout.choices
    if choices.data_files is not None or choices.take_over:
        return False
    if two_places.is_named(layout, local, choices.use_directory):
        return False
    return bool(choices.runner_checkout) and is_within(local, choices.runner_checkout)


def has_others_data(layout: Layout, local: str) -> bool:
    """Whether a preview's path may hold the data of another stack's containers here.

    That is so on a node, also if the node does not confirm the path, as for a deploy token.
    """
    if layout.has_recorded_data(local) and layout.disk.has_untracked(local, layout.below(local)):
        return True
    uses = layout.uses_of(local)
    if not layout.compose.is_preview or not any(one.is_written for one in uses):
        return False
    if layout.disk.kind(local) == "missing" or any(one.path.is_on_hosts is False for one in uses):
        return False
    if not layout.cluster.own_node(local):
        return False
    if layout.disk.kind(local) == "file":
        return holds_data(layout, local)
    return layout.disk.has_untracked(local, layout.below(local))


def place_new_volume(layout: Layout, local: str, held: InVolume) -> InVolume:
    """Return the volume of a path that has no data in the cluster yet.

    If this node has data at the path, the volume takes it over or gets a copy. Either is noted in
    the layout.
    """
    node = node_with_data(layout, local, layout.below(local))
    if node is None:
        if not layout.compose.is_preview:
            _say_if_refused(layout, local, held)
        return held
    choices = layout.choices
    is_chosen = two_places.is_named(layout, local, (*choices.use_directory, *choices.use_volume))
    if is_chosen and layout.known(held) is not None:  # its node may have seen a write meanwhile
        return two_places.choose_place(layout, local, held, node, local)
    use = layout.uses_of(local)[0]
    shown = layout.shown(local)
    if held.is_file and not holds_data(layout, local):
        return _mark_copied(layout, local, held, node)
    if why_not := _why_not_here(layout, local, held, node):
        is_one_volume = all(fits_one_node(one.service) for one in layout.uses_of(local))
        if is_one_volume and layout.known(held) is not None:
            # An existing volume would get the data as files of the project, which a deployment
            # from another checkout then removes.
            return two_places.choose_place(layout, local, held, node, local)
        _say_copied(layout, local, held, why_not)
        return _mark_copied(layout, local, replace(held, has_node_data=is_one_volume), node)
    how = "copied" if held.is_file else "taken over in place"
    text = (
        f"{shown} may have data that containers have written, so it is {how} on {node.name}, as"
        f" the volume {held.name}, and belongs to the cluster"
    )
    instead = "if it has only files of the project, add :ro, or x-stack: {host_path: false}"
    kind = f"may have containers' data, so they are {how} on {node.name} as volumes"
    layout.say("note", use, text, instead, kind=kind)
    taken = replace(held, taken=Taken(node.id, local))
    return _mark_copied(layout, local, taken, node) if held.is_file else taken


def holds_data(layout: Layout, local: str) -> bool:
    """Whether a single file is data: a migration says so, or it is binary and differs from git."""
    if two_places.is_named(layout, local, layout.choices.data_files or ()):
        return True
    return layout.disk.has_untracked(local, ()) and not _is_text(layout.read(local, WRITABLE))


def has_only_edits(layout: Layout, local: str, held: InVolume) -> bool:
    """Whether this node's files differ from the volume only by edits of files that git tracks.

    Then its untracked files are in the volume already. Beside the containers' data, an edit is a
    text that can arrive: Compose's containers would have changed what the cluster's have changed.
    """
    entries = layout.read(local, LARGE).entries
    question = Question(held.name, layout.relative(local), Archive(entries=entries))
    [found] = layout.cluster.compare([question])
    if not isinstance(found, Comparison) or not entries:
        return False
    tracked = {one.path for one in entries if one.origin == "tracked"}
    if not tracked.issuperset(found.changed):
        return False
    if found.content != "written":
        return found.content == "given"
    edited = (layout.read(posixpath.join(local, path), WRITABLE) for path in found.changed)
    return not (found.withheld or found.untracked) and all(map(_is_text, edited))


def _mark_copied(layout: Layout, local: str, held: InVolume, node: Node) -> InVolume:
    """Record that this node's present files are copied into the volume, and return `held`.

    A later deployment then does not take them for a second place with data.
    """
    two_places.pass_over(layout, local, node, local, layout.cluster.now_ns())
    return held


def keep_as_bind(layout: Layout, local: str) -> bool:
    """Make a bind mount of a path that no volume can stand for, such as a socket.

    Returns False and changes nothing unless ``stack`` runs on a node that can run the path's
    services. A preview gets no bind mount.
    """
    if layout.compose.is_preview:
        return False
    node = layout.cluster.own_node(local)
    if isinstance(node, str) or _why_not_here(layout, local, None, node):
        return False
    layout.data[local] = OnHost(local, node.id, is_declared=True)
    uses = layout.uses_of(local)
    text = f"{layout.shown(local)} cannot be sent, so it is a bind mount on this node, {node.name},"
    layout.say("note", uses[0], f"{text} and keeps {some(one.service.name for one in uses)} here")
    return True


def _is_text(content: Content) -> bool:
    """Whether a single file is small and readable text, as settings are and databases are not."""
    return bool(content.entries) and b"\0" not in content.entries[0].content


def _say_if_refused(layout: Layout, local: str, held: InVolume) -> None:
    """Say why files are copied although ``stack`` runs on a node, as with a deploy token."""
    why_not = layout.cluster.own_node(local)
    if why_not and isinstance(why_not, str) and layout.disk.has_untracked(local, ()):
        _say_copied(layout, local, held, why_not)


def _say_copied(layout: Layout, local: str, held: InVolume, why_not: str) -> None:
    text = f"{layout.shown(local)} is copied into the volume {held.name}, and containers do not"
    layout.say("note", layout.uses_of(local)[0], f"{text} write to it here, as {why_not}")


def _why_not_here(layout: Layout, local: str, held: InVolume | None, node: Node) -> str:
    """Return why the services of a path cannot all run on a node; "" if they can."""
    compose = layout.compose
    facts = layout.facts
    group = joined_with(compose, layout.uses, layout.uses_of(local))
    constraints = [text for one in group for text in one.deploy.placement.constraints]
    if why_not := layout.cluster.why_not_on(node, constraints):
        return why_not
    names = {one.name for one in group}
    paths = {one.local for one in layout.uses if one.service.name in names}
    mounts = (one for each in group for one in each.mounts if one.type == "volume" and one.source)
    needed = [full_name(compose.name, compose.volumes[one.source]) for one in mounts]
    needed += (one.source for one in facts.binds if one.service in names)
    for holder, other in layout.data.items():
        known = facts.volumes.get(other.name)
        is_renewable = known is not None and not known.has_data
        is_taken = isinstance(other, InVolume) and other.taken is not None
        if not (is_renewable or is_taken) and any(overlap(holder, one) for one in paths):
            needed.append(other.name)
    for name in needed:
        if (held is None or name != held.name) and facts.homes.get(name, node) != node:
            return f"its services need {layout.place_of(name)}"
    for service in group:
        if not fits_one_node(service):
            return f"{service.name} runs on several nodes"
    return "" if may_hold_data(local) else "it is a part of the system"
