"""Works out which paths of the project the bind mounts of a stored stack stand for.

Releases up to 0.4.0 made bind mounts of relative paths and kept only the absolute sources. The
project may be at another place now, so the end of a source has to tell its path, and what comes
before that is the project's former directory. This is the only guess from absolute paths. It is
made once, as `records` stores the result, and the deployment is refused where it is in doubt.

The table of paths is the cluster's record of what each mounted path has become. This module is used
only for a stack that is not in that table yet. `local` is an absolute path on this machine.
"""

import posixpath
from collections.abc import Iterator
from shlex import quote

from stack.engine_api.host_paths import is_within, may_hold_data, normal_path, overlap
from stack.engine_api.path_records import PathRecord
from stack.project_files.layout import Layout
from stack.project_files.uses import Use, containers_of


def former_binds(layout: Layout) -> Iterator[PathRecord]:
    """Yield a record for each path that has its data in a directory of a node.

    Adds an error to the layout where the match is in doubt.
    """
    sources = _sources(layout)
    matched = _matched(layout, sources)
    for local in sorted(set(matched.values())):
        candidates = [source for source in sources if matched.get(source) == local]
        running = [one for one in candidates if one in layout.facts.mounted]
        source, *others = running or candidates
        if others:
            _refuse_two(layout, local, source, others[0])
        yield bind_record(layout, local, source)
    for source in (one for one in sources if one not in matched):
        for use in (one for one in layout.uses if _may_belong_to(layout, source, one)):
            _refuse_doubt(layout, use, source)


def bind_record(layout: Layout, local: str, source: str) -> PathRecord:
    """Return the record of a path whose data is at `source`, on the node that the cluster knows."""
    binds = [one for one in layout.facts.binds if one.source == source]
    home = layout.facts.homes.get(source)
    node_id = home.id if home else max((one.held_on for one in binds), default="")
    return PathRecord(path=layout.relative(local), kind="bind", directory=source, node_id=node_id)


def _sources(layout: Layout) -> list[str]:
    """Return the absolute paths on nodes at which the stack may have data.

    Paths that the compose file itself mounts by their absolute names are left out.
    """
    facts = layout.facts
    own = {one.local for one in layout.uses}
    written = {one.local for one in layout.uses if one.is_written}
    running = (b.source for b in facts.binds if b.is_written or b.held_on or b.source in written)
    found = {*running, *(one for one in facts.homes if one.startswith("/"))}
    of_project = {id(one.mount) for one in layout.uses}
    containers = (one for service in layout.compose.services for one in containers_of(service))
    absolute = {
        normal_path(mount.source)
        for container in containers
        for mount in container.mounts
        if mount.type == "bind" and id(mount) not in of_project
    }
    return sorted(
        one for one in found if one in own or (one not in absolute and may_hold_data(one))
    )


def _matched(layout: Layout, sources: list[str]) -> dict[str, str]:
    """Return the local path that each source stands for, if one is found.

    The best evidence comes first: the same absolute path, then the same service and target with a
    matching end of the path, then a place within a known project directory, then the end alone.
    """
    paths = {one.local: layout.relative(one.local) for one in layout.uses}
    matched = {one: one for one in sources if one in paths}
    mounted_at = {one.place: one.local for one in layout.uses}
    for bind in layout.facts.binds:
        local = mounted_at.get(bind.place)
        is_elsewhere = bind.source in sources and not is_within(bind.source, layout.directory)
        if local and is_elsewhere and _former_directory(bind.source, paths[local]):
            matched.setdefault(bind.source, local)
    directories = {layout.directory}
    for source, local in matched.items():
        directories.update(_project_directories(source, paths[local]))
    named = sorted((one for one in paths if _end(paths[one])), key=len, reverse=True)

    def ending(source: str) -> str:
        return next((one for one in named if _former_directory(source, paths[one])), "")

    rest = (one for one in sources if one not in matched)
    for source in sorted(rest, key=lambda one: (not ending(one), len(one))):
        around = [one for one in directories if one != "/" and is_within(source, one)]
        if around:
            matched[source] = layout.local(posixpath.relpath(source, max(around, key=len)))
        elif ending(source):
            matched[source] = ending(source)
            directories.update(_project_directories(source, paths[ending(source)]))
    return matched


def _may_belong_to(layout: Layout, source: str, use: Use) -> bool:
    """Whether an unmatched source may lie above or below a path, in a former project directory."""
    if use.path.is_on_hosts is not None or _runs_without_bind(layout, use):
        return False
    end = _end(layout.relative(use.local))
    above = tuple(end[:length] for length, sign in enumerate(end) if sign == "/" and length)
    return f"{end}/" in f"{source}/" or source.endswith(above)


def _runs_without_bind(layout: Layout, use: Use) -> bool:
    """Whether running services have a path already, in a volume or as files that travel."""
    paths = (*layout.facts.sent, *(one.path for one in layout.facts.fills))
    return any(is_within(use.local, layout.local(one)) for one in paths)


def _refuse_two(layout: Layout, local: str, source: str, other: str) -> None:
    """Add an error that two directories have data for one path."""
    use = next((one for one in layout.uses if overlap(one.local, local)), None)
    if use is not None:
        places = f"{layout.place_of(source)} and {layout.place_of(other)}"
        instead = (
            f"`stack volume rm {quote(other)}` keeps the first, and"
            f" `stack volume rm {quote(source)}` the second; neither deletes a file"
        )
        layout.say(
            "error", use, f"two places have data for {layout.shown(local)}, {places}", instead
        )


def _refuse_doubt(layout: Layout, use: Use, source: str) -> None:
    """Add an error that the data at `source` may or may not belong to a mount."""
    text = f"the stack has data in {layout.place_of(source)}, which may belong to"
    instead = "if it does, mount it by that absolute path; if not, "
    if source in layout.facts.mounted:
        instead += "add x-stack: {host_path: false} to the mount"
    else:
        instead += f"`stack volume rm {quote(source)}` forgets it, and deletes no file"
    layout.say("error", use, f"{text} {layout.shown(use.local)}", instead)


def _end(path: str) -> str:
    """Return a relative path as the end of an absolute one, without leading dots or ``~``."""
    return "".join(f"/{name}" for name in path.split("/") if name not in {".", "..", "~"})


def _former_directory(source: str, path: str) -> str:
    """Return the directory in which `source` is the relative `path`; "" if there is none."""
    return source.removesuffix(_end(path)) if source.endswith(_end(path)) else ""


def _project_directories(source: str, path: str) -> list[str]:
    """Return the project's former directory; a path outside the project does not tell it."""
    return [] if path.startswith(("..", "~/")) else [_former_directory(source, path)]
