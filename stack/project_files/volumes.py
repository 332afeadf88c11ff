"""Gives the volume of a path its keys and the project's files, and says what arrives in it."""

import posixpath

from msgspec.structs import replace

from stack.engine_api.well_known import SHARED
from stack.project_files.content import SMALL_FILES, WRITABLE, Content
from stack.project_files.layout import InVolume, Layout, some
from stack.project_files.names import PARTIAL, archive_key
from stack.project_files.uses import Use, fits_one_node, has_replicas
from stack.translate.object_names import full_name, scoped
from stack.translate.stack_spec import FirstFill


def with_keys(layout: Layout, local: str, held: InVolume) -> InVolume:
    """Give a volume the keys of its mounts, and let replicas share it as on one machine."""
    uses, volume, shown = layout.uses_of(local), held.volume, layout.shown(local)
    keyed = [one for one in uses if one.wants_volume and layout.holder_of(one.local) == local]
    for use in keyed:
        volume = replace(volume, role=use.path.role, policy=use.path.policy)
        if (use.path.role, use.path.policy) != (keyed[0].path.role, keyed[0].path.policy):
            text = f"{keyed[0].path.key} has other keys for the volume of {shown}"
            layout.say("error", use, text, "write them at one mount only")
    is_many = any(has_replicas(one.service) for one in uses) or held.name in layout.facts.shared
    spread = next((one for one in uses if not fits_one_node(one.service)), None)
    if spread and not volume.role:
        text = f"{spread.service.name} runs on several nodes, and each has a {shown} of its own"
        instead = "add :ro if it is only read, or x-stack: {scratch: true} if it is only a cache"
        layout.say("warning", spread, text, instead, news=held.name not in layout.facts.mounted)
    elif is_many and not volume.role:
        volume = replace(volume, role=SHARED)
    if any(full_name(layout.compose.name, v) == held.name for v in layout.compose.volumes.values()):
        text = f"{shown} becomes the volume {volume.key}, which the file declares too"
        layout.say("error", uses[0], text, "rename that volume, or mount it here")
    return replace(held, volume=volume)


def with_files(layout: Layout, local: str, held: InVolume, why_not_here: str) -> InVolume:
    """Add to a volume what the project has for it; without files here it keeps its archive."""
    uses = layout.uses_of(local)
    use = next((one for one in uses if one.is_written), uses[0])
    for fill in (one for one in layout.facts.fills if one.volume == held.name and one.archive):
        held = replace(held, archive=fill.archive, secret=fill.secret)
    content = layout.disk.read(local, layout.below(local), WRITABLE)
    text = f"{layout.shown(local)} is kept in the volume {held.name}"
    text += f" (not in this directory, as {why_not_here})" * bool(why_not_here)
    cannot_travel = content.is_source_tree if content.is_large else content.problem
    too_much = f"is a source tree with more than {WRITABLE}"
    if use.is_propagated or (cannot_travel and held.name not in layout.facts.volumes):
        layout.refuse(use, local, content, too_much)
        return held
    if cannot_travel:
        why = content.problem or too_much
        layout.say("warning", use, f"{text}, but changes here do not arrive, as it {why}")
        return held
    if content.is_large or content.is_database:
        return _filled_once(layout, use, local, held, content, text)
    entries = content.entries
    if content.is_empty:
        entries = tuple(one for one in entries if one.kind == "directory" and not held.secret)
    else:
        names = some(one.service.name for one in uses)
        text += ", which gets the project's files"
        text += f"; if it is only read, add :ro, and it follows {names} to any node"
    layout.say("note", use, text, news=held.name not in layout.facts.mounted)
    layout.say_left_out(use, content)
    if content.is_empty and len(entries) <= 1:
        return held
    key = archive_key("fill-", (layout.relative(local),))
    return replace(held, archive=key, entries=entries, secret="")


def _filled_once(
    layout: Layout, use: Use, local: str, held: InVolume, content: Content, text: str
) -> InVolume:
    """Have a path copied into a new volume as a whole; afterwards only small files arrive."""
    path, inner = layout.relative(local), layout.below(local)
    without = tuple(posixpath.relpath(one, local) for one in inner)
    place = f"{use.path.mark}: {use.path.key}"
    layout.first_fills.append(
        FirstFill(volume=held.name, path=path, source=local, place=place, without=without)
    )
    # A file that an archive no longer has would be removed from the volume.
    has_grown = bool(held.archive) and not held.archive.startswith(PARTIAL)
    small = layout.disk.read(local, inner, SMALL_FILES)
    if content.is_database or small.is_database:
        for one in (one for one in layout.facts.binds if one.source == local and one.replicas):
            stop = f"`stack service scale {scoped(layout.compose.name, one.service)}=0`"
            why = f"cannot be copied while {one.service} has this database open"
            layout.say("error", use, f"{layout.shown(local)} {why}", f"run {stop} first")
        text += "; it is a database, so changes here do not arrive"
        layout.say("note", use, text, news=held.name not in layout.facts.mounted)
    elif has_grown or small.is_empty or not small.entries:
        why = content.problem or f"has more than {WRITABLE}"
        text += f"; changes here do not arrive, as it {why}"
        layout.say("warning" if held.archive else "note", use, text)
    else:
        size = SMALL_FILES.file_bytes >> 10
        layout.say("note", use, f"{text}; changes here do not arrive in files above {size} KiB")
        key = archive_key(PARTIAL, (path,))
        return replace(held, archive=key, entries=small.entries, secret="")
    return held
