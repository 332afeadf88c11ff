"""Lets the paths of a project go on with the data that its stack has, or says what they leave.

That is what services use now, and what the cluster remembers of removed ones: the volumes with the
paths' names, and the paths on hosts that `host_data` matches.

A bind mount has an absolute source, and the project may be at another place now: in another
checkout, or on a laptop. The end of the source tells which path it stood for, and what comes before
that is the project's former directory.
"""

import posixpath
from collections.abc import Collection, Sequence
from shlex import quote

from stack.engine_api.host_paths import is_within, may_hold_data, normal_path, overlap
from stack.project_files.content import READ_ONLY
from stack.project_files.facts import Facts
from stack.project_files.layout import FOR_A_VOLUME, InVolume, Layout, OnHost
from stack.project_files.uses import Use, containers_of
from stack.translate.object_names import full_name

Volumes = dict[str, InVolume]
_CHOOSE = f"write the absolute path that you mean, or {FOR_A_VOLUME}"


def known_volumes(layout: Layout) -> Volumes:
    """Return the volumes that the cluster has, by path; of a lost one it knows only the name."""
    facts = layout.facts
    paths = {path for path in facts.volumes.values() if path}
    for use in layout.uses if facts.volumes else ():
        names = layout.relative(use.local).split("/")
        paths.update("/".join(names[: end + 1]) for end in range(len(names)))
    found = [
        (posixpath.normpath(posixpath.join(layout.directory, path)), held)
        for path in sorted(paths)
        for is_file in (False, True)
        if (held := layout.volume_for(path, is_file=is_file)).name in facts.volumes
    ]
    return dict(sorted(found, key=lambda one: one[1].name in facts.mounted))


def is_of_project(layout: Layout, use: Use, volumes: Volumes) -> bool:
    """Whether a mount stands for a path of the project; some spellings do so by what exists."""
    facts, compose = layout.facts, layout.compose
    if use.mount.type == "volume":  # with the path as its device
        name = full_name(compose.name, compose.volumes[use.mount.source])
        return name not in facts.volumes and name not in facts.mounted
    if use.path.is_relative or use.wants_volume or use.path.is_on_hosts is False:
        return True
    # An absolute path in the project's directory, as in the output of `stack config`.
    is_held = any(one.held_on for one in facts.binds if one[:2] == use.place)
    is_known = any(is_within(use.local, one) for one in volumes) or _is_sent(layout, use)
    return is_held or (is_known and not layout.keeps_bind(use))


def keep_host_data(layout: Layout, volumes: Volumes) -> None:
    """Keep the bind mounts that have data; refuse where it is in doubt which do."""
    facts, own = layout.facts, {id(one.mount) for one in layout.uses}
    containers = (each for one in layout.compose.services for each in containers_of(one))
    mounts = (one for each in containers for one in each.mounts if one.type == "bind")
    absolute = {normal_path(one.source) for one in mounts if id(one) not in own}
    sources, similar = host_data(layout.directory, layout.uses, facts, absolute)
    declared = list(layout.data)
    for local, (source, *others) in sorted(sources.items()):
        uses, binds = layout.uses_of(local), [one for one in facts.binds if one.source == source]
        around = layout.data.get(holder := layout.holder_of(local))
        is_settled = holder in declared or (around and around.name + local[len(holder) :] == source)
        if is_settled or (not binds and all(_is_without(layout, one, local) for one in uses)):
            continue
        if not binds and local in volumes:
            others.append(volumes[local].name)
        if any(one.path.is_on_hosts is False for one in uses):
            layout.leave(uses[0], source)
        elif others:
            text = f"the stack has data for {layout.shown(local)} in {layout.place_of(source)}"
            layout.say("error", uses[0], f"{text} and in {layout.place_of(others[0])}", _CHOOSE)
        else:
            home = facts.homes.get(source)
            first = max((one.held_on for one in binds), default="")
            layout.data[local] = OnHost(source, home.id if home else first)
            text = f"{layout.shown(local)} stays {layout.place_of(source)}, where its data is"
            text += ", and the files here are not used" * (source != local)
            layout.say("note", uses[0], text, news=source != local or not binds)
    for use, source in similar:
        binds = [one for one in facts.binds if one.source == source]
        around = layout.data.get(holder := layout.holder_of(use.local))
        if holder in declared or use.path.is_on_hosts is False:
            continue
        if (around and around.name in facts.mounted) or layout.keeps_bind(use):
            is_in_doubt = any(one.held_on for one in binds)
        else:
            is_in_doubt = bool(binds) or not _is_without(layout, use, use.local)
        if is_in_doubt:
            text = f"the stack has data in {layout.place_of(source)}, which may belong to"
            forget = f"; if it does not, `stack volume rm {quote(source)}` forgets it" * (not binds)
            layout.say("error", use, f"{text} {layout.shown(use.local)}", _CHOOSE + forget)


def keep_volumes(layout: Layout, volumes: Volumes) -> None:
    """Keep the volumes that a mount shows, unless the project's files travel in their place."""
    for local, held in sorted(volumes.items()):
        if not (uses := layout.uses_of(local)):
            continue
        is_mounted = held.name in layout.facts.mounted
        around = layout.data.get(layout.holder_of(local))
        if isinstance(around, OnHost) and (local in layout.data or not is_mounted):
            was_left = any(overlap(one.source, around.name) for one in layout.facts.binds)
        elif layout.disk.kind(local) == ("directory" if held.is_file else "file"):
            was_left = any(_is_sent(layout, one) for one in uses)
        elif not _travels_instead(layout, local, held.name, uses):
            layout.data[local] = held
            continue
        else:
            was_left = all(_is_sent(layout, one) for one in uses)
        if is_mounted or not was_left:
            layout.leave(uses[0], held.name)


def _travels_instead(layout: Layout, local: str, volume: str, uses: list[Use]) -> bool:
    """Whether a path is only read from now on, and the project has files for it."""
    fills = [one for one in layout.facts.fills if one.volume == volume]
    is_written = any(one.is_written and one.service in layout.compose.disabled for one in fills)
    if is_written or any(one.is_data for one in uses) or layout.holder_of(local):
        return False
    if not fills and all(_is_sent(layout, one) for one in uses):
        return True
    paths = {max(local, one.local, key=len) for one in uses}
    contents = (layout.disk.read(one, (), READ_ONLY) for one in paths)
    return all(one.entries and not one.is_empty for one in contents)


def _is_without(layout: Layout, use: Use, local: str) -> bool:
    """Whether running services have what a mount shows of a path, but not from a host."""
    path = max(local, use.local, key=len)
    shown = (posixpath.join(layout.directory, one) for one in layout.facts.in_volumes)
    return _is_sent(layout, use) or any(is_within(path, normal_path(one)) for one in shown)


def _is_sent(layout: Layout, use: Use) -> bool:
    """Whether a mounted path has travelled so far, and is still only read."""
    return layout.relative(use.local) in layout.facts.sent and not use.is_data


def host_data(
    directory: str, uses: Sequence[Use], facts: Facts, absolute: Collection[str]
) -> tuple[dict[str, list[str]], list[tuple[Use, str]]]:
    """Match what a stack has on hosts with `uses`; the files name the `absolute` paths as such.

    Returns the candidate sources of each local path, and the sources that may overlap with a use.
    """
    paths = {one.local: posixpath.relpath(one.local, directory) for one in uses}
    written = {one.local for one in uses if one.is_written}
    running = [one for one in facts.binds if one.is_written or one.held_on or one.source in written]
    known = [one.source for one in running] + [one for one in facts.homes if one.startswith("/")]
    known = [one for one in known if one in paths or (one not in absolute and may_hold_data(one))]
    at = {one.place: one.local for one in uses}
    before = {one.source: at[key] for one in running if (key := one[:2]) in at}
    found = {
        source: local
        for source, local in before.items()
        if source == local
        or (source in known and not is_within(source, directory) and _base(source, paths[local]))
    }
    anchored = set(found)
    found |= {one: one for one in known if one in paths}
    bases = [directory] * (directory != "/")
    bases += filter(None, (_base(source, paths[local]) for source, local in found.items()))
    by_length = sorted((one for one in paths if _end(paths[one])), key=len, reverse=True)
    by_name = {one for one in known if any(_base(one, paths[local]) for local in by_length)}
    for source in sorted(set(known) - found.keys(), key=lambda s: (s not in by_name, len(s), s)):
        if base := max((one for one in bases if is_within(source, one)), key=len, default=""):
            found[source] = posixpath.normpath(f"{directory}/{posixpath.relpath(source, base)}")
        elif local := next((one for one in by_length if _base(source, paths[one])), ""):
            found[source] = local
            bases += [_base(source, paths[local])] * (not paths[local].startswith(".."))
    sources: dict[str, list[str]] = {}
    for preferred in (anchored, {one.source for one in running}, paths, found):
        settled = set(sources)
        for source, local in found.items():
            is_mounted = any(overlap(local, one) for one in paths)
            if source in preferred and local not in settled and is_mounted:
                sources.setdefault(local, []).append(source)
    rest = {
        source: found[source].removeprefix(directory) if source in found else source
        for source in known
        if found.get(source) not in sources
    }
    similar = [
        (use, source)
        for use in uses
        for source, end in rest.items()
        if source not in found or source not in before  # else the managers warn of it
        if _may_overlap(end, paths[use.local], is_known=source in found)
    ]
    return sources, similar


def _end(path: str) -> str:
    """Return a relative path without the dots that it begins with."""
    return "".join(f"/{name}" for name in path.split("/") if name not in {".", ".."})


def _base(source: str, path: str) -> str:
    """Return the directory in which `source` is the relative `path`; "" if there is none."""
    return source.removesuffix(_end(path)) if source.endswith(_end(path)) else ""


def _may_overlap(source: str, path: str, *, is_known: bool) -> bool:
    """Whether a source may be a directory above or below a path, in another project directory."""
    end = _end(path)
    if is_known:
        return bool(end) and source.endswith(end)
    above = (end[:length] for length, sign in enumerate(end) if sign == "/" and length)
    return f"{end}/" in f"{source}/" or source.endswith(tuple(above))
