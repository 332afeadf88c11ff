"""Finds the paths on hosts in which a stack has the data of its project's paths.

A bind mount has an absolute source, and the project may be at another place now: in another
checkout, or on a laptop. The end of the source tells which path it stood for, and what comes before
that is the project's former directory.
"""

import posixpath
from collections.abc import Collection, Sequence
from typing import NamedTuple

from stack.engine_api.host_paths import is_within, may_hold_data, overlap
from stack.project_files.facts import Facts
from stack.project_files.uses import Use


class HostData(NamedTuple):
    """The sources with the data of paths here, and the sources that may be part of others."""

    sources: dict[str, list[str]]  # by local path; with several it is in doubt
    similar: list[tuple[Use, str]]


def host_data(
    directory: str, uses: Sequence[Use], facts: Facts, absolute: Collection[str]
) -> HostData:
    """Match what a stack has on hosts with `uses`; the files name the `absolute` paths as such."""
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
    return HostData(sources, similar)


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
