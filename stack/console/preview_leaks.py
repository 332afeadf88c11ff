"""Finds the private files of this machine that a preview would get.

A preview runs a branch's code, often for other people to see. What a user keeps out of git holds
production's credentials, so each such file is a loss, unless it is *named for previews*: by
``--env-file``, or by the word "preview" in its name or in that of the compose file that refers to
it. `preview_values` lists the files, and `preview_credentials` those in mounted directories. The
output of a secret's ``x-command`` counts as such a file. No message has a value.
"""

import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stack.compose.loader import Loaded
from stack.compose.resolve import Options, Resolved, resolve
from stack.compose.source import EnvFile, Source
from stack.compose.tree import to_plain
from stack.console.preview_credentials import ignored_credentials
from stack.console.preview_values import ValueFile, mounted_files, shown_path
from stack.engine_api.losses import Loss
from stack.errors import UsageError
from stack.project_files.disk import ProjectDisk

_OF_PREVIEWS: Final = "preview"
_FOR_CREDENTIALS: Final = frozenset({"variables", "env_file", "secret"})
"""The kinds of files that are private unless git tracks them. Others are if git ignores them."""


def leaked_files(
    source: Source, resolved: Resolved, loaded: Loaded, files: list[ValueFile]
) -> tuple[Loss, ...]:
    """Return a loss for each private file from which values would reach a preview."""
    disk = ProjectDisk(source.directory, loaded.root.mark.file)
    chosen = {Path(file.name).resolve() for file in source.env_files}
    ways_out: dict[str, list[str]] = {}
    private = [file for file in files if _is_private(disk, file.path, file.kind)]
    credentials_in = cache(lambda path: list(ignored_credentials(disk, path)))
    for service in loaded.compose.services:
        private += mounted_files(service, credentials_in)
    for file in private:
        is_chosen = source.has_chosen_env_files and Path(file.path).resolve() in chosen
        if is_chosen or _is_for_previews(file.path) or _is_for_previews(file.mark.file):
            continue
        way_out = f"for {file.key}, {file.way_out} in compose.preview.yaml"
        ways_out.setdefault(shown_path(file.path, source), []).append(way_out)
    for env_file in () if source.has_chosen_env_files else source.env_files:
        is_private = _is_private(disk, env_file.name, "variables")
        if is_private and _is_used(env_file, source, resolved, loaded):
            ways_out.setdefault(shown_path(env_file.name, source), []).append("add --env-file FILE")
    return (*_losses_of(ways_out), *_fetched_secrets(loaded))


def _is_for_previews(path: str) -> bool:
    return _OF_PREVIEWS in Path(path).name.lower()


def _is_private(disk: ProjectDisk, path: str, kind: str) -> bool:
    """Whether a file has content that is not in git. A directory may be data or build output."""
    path = os.path.abspath(path)  # noqa: PTH100 (a link keeps its own name)
    if disk.kind(path) != "file" or not Path(path).stat().st_size:
        return False
    directory, name = os.path.split(path)
    if kind in _FOR_CREDENTIALS or name == ".env":
        return not disk.may_be_tracked(path)
    return bool(disk.ignore_rules(directory, [name]))


def _fetched_secrets(loaded: Loaded) -> Iterator[Loss]:
    """Yield a loss for each secret whose command does not ask for the previews' own value."""
    for name in loaded.compose.secrets:
        command = loaded.root.below("secrets").below(name).get("x-command")
        if command is None or _is_for_previews(command.mark.file):
            continue
        if _OF_PREVIEWS not in str(to_plain(command)).lower():
            text = (
                f"the preview would get what the x-command of the secret {name} prints, which may"
                " be production's. Give the secret another command in compose.preview.yaml"
            )
            yield Loss("setting", name, text)


def _is_used(file: EnvFile, source: Source, resolved: Resolved, loaded: Loaded) -> bool:
    """Whether the project would differ without the variables of a file; the shell's win."""
    own = {name for name, value in file.values.items() if value and name not in os.environ}
    own = {name for name in own if not name.startswith("COMPOSE_")}
    objects = (
        *loaded.root.entries_at("secrets").values(),
        *loaded.root.entries_at("configs").values(),
    )
    if any(entry.value.text_at("environment") in own for entry in objects):
        return True
    others = {name: value for name, value in source.environment.items() if name not in own}
    options = Options(resolved.name, ("*",))
    try:
        without = resolve(replace(source, environment=others), options)
        return to_plain(without.root) != to_plain(resolve(source, options).root)
    except UsageError:  # the project needs one of them
        return bool(own)


def _losses_of(ways_out: dict[str, list[str]]) -> Iterator[Loss]:
    for path, steps in ways_out.items():
        text = (
            f"the preview would get the values of {path}, which is not in git and may be"
            f" production's. Put the previews' own into a FILE: {'; '.join(dict.fromkeys(steps))}"
        )
        yield Loss("setting", path, text, (path.removeprefix("./"),))
