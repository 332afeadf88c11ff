"""Finds the files from which a preview takes values, as these may hold production's credentials.

``--env-file`` only feeds interpolation. A service still gets its ``env_file``, its mounted files,
and the files of its secrets and configs. `stack.console.preview` refuses one that contradicts
``--env-file``, and names those that `preview_leaks` lets pass. No message has a value.
"""

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from stack.compose.env_file import decode_env_text, read_env_text
from stack.compose.loader import Loaded
from stack.compose.resolve import Resolved
from stack.compose.source import EnvFile, Source
from stack.compose.tree import Mark, Node
from stack.compose.types import Service
from stack.engine_api.host_paths import is_within
from stack.errors import ComposeError
from stack.translate.preview_obstacles import Obstacle, is_sent
from stack.user_files import has_name

_DOT_ENV: Final = ".env"  # frameworks look for it in a mounted directory
_OF_COMPOSE: Final = "COMPOSE_"  # such variables choose the project, and are no credentials


class ValueFile(NamedTuple):
    """A path that a preview reads, and the setting that names it.

    `way_out` has FILE in place of the file to use. `variables` are those that a container gets
    from an ``env_file``; None if it gets the whole file.
    """

    path: str
    kind: str
    mark: Mark
    key: str
    way_out: str
    variables: dict[str, str] | None = None


def value_files(resolved: Resolved, loaded: Loaded) -> list[ValueFile]:
    """Return the paths of this machine whose content reaches the containers of a preview."""
    found: list[ValueFile] = []
    for service in loaded.compose.services:
        key = f"services.{service.name}"
        written = resolved.whole.below("services").below(service.name)
        filled = resolved.root.below("services").below(service.name)
        found += _env_files(written, filled, key)
        steps = zip(written.items_at("pre_start"), filled.items_at("pre_start"), strict=True)
        for number, (written_step, filled_step) in enumerate(steps):
            found += _env_files(written_step, filled_step, f"{key}.pre_start[{number}]")
        found += mounted_files(service, lambda _: ("", _DOT_ENV))
    for kind, names in (("secrets", loaded.compose.secrets), ("configs", loaded.compose.configs)):
        for name in names:
            if file := loaded.root.below(kind).below(name).get("file"):
                key = f"{kind}.{name}.file"
                found.append(
                    ValueFile(file.text, kind.removesuffix("s"), file.mark, key, "write file: FILE")
                )
    return found


def mounted_files(
    service: Service, paths_in: Callable[[str], Iterable[str]]
) -> Iterator[ValueFile]:
    """Yield the files of the project that a service sees through its mounts.

    `paths_in` gets the source of a mount, and returns the paths to look for; "" is the source.
    """
    for container in (service, *(step.container for step in service.pre_start)):
        for mount in container.mounts:
            if mount.project is None or not is_sent(mount):
                continue
            others = (one.target for one in container.mounts if one.target != mount.target)
            covering = [target for target in others if is_within(target, mount.target)]
            for inner in paths_in(mount.project.source):
                target = str(PurePosixPath(mount.target, inner))
                path = str(Path(mount.project.source, inner))
                is_covered = any(is_within(target, one) for one in covering)
                # `Path.exists` raises in a directory of another user.
                if not is_covered and os.access(path, os.F_OK):
                    way_out = f"mount FILE:{target}:ro"
                    yield ValueFile(path, "mount", mount.project.mark, mount.project.key, way_out)


def value_origins(source: Source, loaded: Loaded, files: list[ValueFile]) -> list[str]:
    """Return words for the origins of a preview's values, except losses and ``--env-file``."""
    uses = [(shown_path(file.path, source), file.kind) for file in files]
    interpolated = [shown_path(file.name, source) for file in source.env_files]
    if source.has_chosen_env_files:
        uses = [(path, kind) for path, kind in uses if path not in interpolated]
    else:
        uses += [(path, "variables") for path in interpolated]
    kinds: dict[str, list[str]] = {}
    for path, kind in dict.fromkeys(uses):
        if all(loss.name != path for loss in loaded.losses):
            kinds.setdefault(path, []).append(kind)
    return [f"{path} ({', '.join(used_as)})" for path, used_as in kinds.items()]


def contradictions(source: Source, files: list[ValueFile]) -> Iterator[Obstacle]:
    """Yield an obstacle for each file that gives a variable of ``--env-file`` another value."""
    if not source.has_chosen_env_files:
        return
    chosen = {name: file for file in source.env_files for name in file.values}
    for file in files:
        read = _as_env_file(file, source)
        names = [
            name
            for name in read.values
            if name in chosen and _contradicts(read, chosen[name], name)
        ]
        if not names:
            continue
        name, *others = names
        own = chosen[name]
        problem = f"{name} of {_place(read, name, source)}, although {_place(own, name, source)}"
        problem += " sets another value"
        if others:
            problem += f" (also {', '.join(others)})"
        way_out = file.way_out.replace("FILE", shown_path(own.name, source), 1)
        if not has_name(own.name):
            way_out = "name a file with the previews' values"
        yield Obstacle(file.mark, file.key, problem, way_out)


def _env_files(written: Node, filled: Node, key: str) -> Iterator[ValueFile]:
    """Yield the items of ``env_file`` from which a variable reaches the container."""
    entries = filled.entries_at("environment").items()
    for item in written.items_at("env_file"):
        variables = {name: one.value.text for name, one in entries if one.key_mark == item.mark}
        if variables:
            way_out = "write env_file: !override FILE"
            yield ValueFile(
                item.text_at("path"), "env_file", item.mark, f"{key}.env_file", way_out, variables
            )


def _as_env_file(file: ValueFile, source: Source) -> EnvFile:
    """Read a file's variables; a directory, a large file or one in another syntax has none."""
    text = ""
    values = file.variables
    with suppress(ComposeError):
        if file.kind != "mount" or Path(file.path).is_file():  # a mounted pipe is never sent
            text = decode_env_text(source.read_file(file.path) or b"")
        if values is None:
            values = read_env_text(text, file.path, source.environment, warn=lambda _: None)
    return EnvFile(file.path, text, values or {})


def _contradicts(file: EnvFile, chosen: EnvFile, name: str) -> bool:
    is_same_file = Path(file.name).resolve() == Path(chosen.name).resolve()
    differs = file.values[name] != chosen.values[name]
    return differs and not is_same_file and not name.startswith(_OF_COMPOSE)


def _place(file: EnvFile, name: str, source: Source) -> Mark:
    """Return the last line of a file that sets a variable."""
    assignment = re.compile(rf"\s*(?:export\s+)?{re.escape(name)}\s*[=:]")
    lines = enumerate(file.text.split("\n"), start=1)
    last = max((number for number, line in lines if assignment.match(line)), default=0)
    return Mark(shown_path(file.name, source), last)


def shown_path(path: str, source: Source) -> str:
    """Return a path as a compose file of the project would have it."""
    relative = os.path.relpath(path, source.directory)
    return relative if relative.partition("/")[0] in {".", ".."} else f"./{relative}"
