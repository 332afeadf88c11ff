"""Translates a project as a pipeline will deploy it, so that its token gets what it needs."""

from msgspec.structs import replace

from stack.cli.project_paths import stack_with_paths
from stack.compose.loader import load
from stack.compose.resolve import Options, resolve
from stack.console.command_context import print_warnings
from stack.console.project import ProjectOptions
from stack.engine.client import EngineClient
from stack.translate.stack_spec import StackSpec


def planned_stack(client: EngineClient, project: ProjectOptions, name: str) -> StackSpec:
    """Return the stack without the values of its secrets, which only the pipeline may have."""
    source = project.source()
    resolved = resolve(source, Options(name, project.profiles))
    unread = {key: {"external": True} for key in resolved.root.entries_at("secrets")}
    root = resolved.root.with_values({"secrets": unread})
    loaded = load(source, name, resolved=replace(resolved, root=root))
    print_warnings(loaded.notices)
    print_warnings(
        f"{kind}.{key}: a token cannot use it, as it is outside the stack: remove name and external"
        for kind in ("secrets", "configs", "networks")
        for key, entry in resolved.root.entries_at(kind).items()
        if not entry.value.text_at("name").startswith(f"{name}_")
        and (kind != "networks" or entry.value.text_at("external") != "true")
    )
    return stack_with_paths(loaded, client, strict=False, is_remote=True)
