"""Translates a project as a pipeline will deploy it, so that its token gets what it needs."""

import shlex
from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from stack.check.refusals import refusal_of
from stack.cli.projects.project_paths import stack_with_paths
from stack.compose.loader import load
from stack.compose.resolve import Options, Resolved, resolve
from stack.compose.source import OWN_OVERRIDE, Source, is_on_disk
from stack.console.command_context import print_warnings
from stack.console.project import ProjectOptions, report
from stack.console.terminal import one_line
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import UsageError
from stack.translate.stack_spec import StackSpec


def planned_stack(client: EngineClient, project: ProjectOptions, name: str) -> StackSpec:
    """Return the stack without the values of its secrets, which only the pipeline may have."""
    source = project.source()
    _check_override_is_read(source)
    resolved = resolve(source, Options(name, project.profiles))
    unread = {key: {"external": True} for key in resolved.root.entries_at("secrets")}
    root = resolved.root.with_values({"secrets": unread})
    loaded = load(source, name, resolved=replace(resolved, root=root))
    report(loaded.notices, strict=False)
    print_warnings(
        f"{key}: a token cannot use it, as it is outside the stack: remove name and external"
        for key in _keys_outside(resolved, name)
    )
    return stack_with_paths(
        replace(loaded, is_only_shown=True), client, strict=False, is_remote=True
    )


def lines_that_need(permission: str, response: Json, wanted: StackSpec) -> list[str]:
    """Return the places and settings for which the managers have granted a permission."""
    reasons = (one for one in response.get("Reasons", ()) if one["Allow"] == permission)
    lines = (
        refusal_of(wanted, "service", reason["Name"], reason["Member"], reason["Message"])
        for reason in reasons
    )
    return list(dict.fromkeys(map(one_line, lines)))


def _check_override_is_read(source: Source) -> None:
    """Refuse to grant without the override, as the proxy that it retires may need root access."""
    path = Path(source.directory, OWN_OVERRIDE)
    names = {Path(file.name).name for file in source.files}
    if OWN_OVERRIDE not in names and is_on_disk(str(path)):
        raise UsageError(
            f"{OWN_OVERRIDE} changes what the project needs, so nothing was granted: add"
            f" -c {shlex.quote(str(path))}, or name the permissions with --allow instead of -c"
        )


def _keys_outside(resolved: Resolved, stack: str) -> Iterator[str]:
    """Yield the keys of objects whose names lack the stack's prefix, such as "secrets.tls".

    External networks are left out, because the token is granted those.
    """
    for kind in ("secrets", "configs", "networks"):
        for key, entry in resolved.root.entries_at(kind).items():
            has_prefix = entry.value.text_at("name").startswith(f"{stack}_")
            is_granted = kind == "networks" and entry.value.text_at("external") == "true"
            if not (has_prefix or is_granted):
                yield f"{kind}.{key}"
