"""Asks the cluster and the disk about the paths that a project mounts, and applies the decision.

`stack.project_files.decision` has the rules. `deployable` loads this only for such projects.
"""

import contextlib
import functools
import os
from collections.abc import Sequence

from msgspec.structs import replace

from stack.check.refusals import translated
from stack.compose.loader import Loaded
from stack.console.project import report
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.own_node import own_node
from stack.engine_api.host_paths import may_hold_data
from stack.errors import ComposeError, EngineError
from stack.project_files.decision import decide
from stack.project_files.disk import ProjectDisk
from stack.project_files.facts import Facts, Node, facts_of
from stack.project_files.layout import Layout
from stack.project_files.mounting import mounted
from stack.project_files.uses import uses_in
from stack.translate.object_names import stack_label
from stack.translate.stack_spec import StackSpec


def stack_with_paths(
    loaded: Loaded, client: EngineClient, *, strict: bool, is_remote: bool = False
) -> StackSpec:
    """Translate a project for this cluster, and print what is new about its paths.

    With `is_remote` the result is that of a machine that is not a node.

    Raises:
        ComposeError: a path cannot be deployed, or with `strict` there is a warning.
    """
    compose = loaded.compose
    if not client.has_project_files(compose.name):
        _warn_of_bind_mounts(loaded)
        return translated(loaded)
    disk = ProjectDisk(loaded.directory, loaded.root.mark.file)
    layout = Layout(compose, loaded.directory, disk, _facts(client, compose.name))
    decide(layout, (lambda *_: "") if is_remote else _OwnNode(client).find)
    compose = mounted(layout)
    notes = [one for one in dict.fromkeys(layout.notes) if one.is_news]
    keys = [one.path.key for one in layout.uses]
    notes.sort(key=lambda one: keys.index(one.key))
    if errors := [str(one) for one in notes if one.level == "error"]:
        raise ComposeError("\n".join(errors))
    report((str(one) for one in notes if one.level == "warning"), strict=strict)
    for note in (one for one in notes if one.level == "note"):
        say(f"note: {one_line(str(note))}", err=True)
    return replace(
        translated(replace(loaded, compose=compose)),
        created_paths=frozenset(layout.created),
        first_fills=tuple(layout.first_fills),
        seen_storage=layout.facts.mounted,
    )


def create_paths(wanted: StackSpec) -> None:
    """Create the missing directories of bind mounts on this node, as Compose does.

    Raises:
        ComposeError: that is not possible.
    """
    for path in sorted(wanted.created_paths):
        try:
            os.makedirs(path, exist_ok=True)  # noqa: PTH103 (pathlib is slow to import)
        except OSError as error:
            raise ComposeError(f"{path} cannot be created: {error.strerror}") from None


def _warn_of_bind_mounts(loaded: Loaded) -> None:
    uses = [one for one in uses_in(loaded.compose) if one.mount.project and not one.is_on_hosts]
    lack = "the server takes no files of a project, which needs this release on all managers"
    for use in (one for one in uses if one.wants_volume or one.path.is_on_hosts is False):
        raise ComposeError(f"{use.path.mark}: {use.path.key}.x-stack: {lack}: use a named volume")
    for use in [one for one in uses if one.path.is_relative][:1]:
        text = f"{lack}, so relative paths stay bind mounts: a task needs {use.local} on its node"
        report([f"{use.path.mark}: {use.path.key}: {text}"], strict=False)


def _facts(client: EngineClient, stack: str) -> Facts:
    label = {"label": stack_label(stack)}
    services, volumes = client.services(label), client.volumes()
    facts = facts_of(stack, services, volumes)
    unheld = {one.source for one in facts.binds if not one.held_on} - facts.homes.keys()
    is_in_doubt = any(map(may_hold_data, unheld))  # an older client may have sent a laptop's paths
    return facts_of(stack, services, volumes, client.tasks(label)) if is_in_doubt else facts


class _OwnNode:
    """Asks whether this client runs on a node; one that does not asks only once."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self._is_elsewhere = False
        self._inspect = functools.cache(client.node)

    def find(self, path: str, constraints: Sequence[str]) -> Node | str:
        found = None
        with contextlib.suppress(EngineError):  # a token that may only read
            found = None if self._is_elsewhere else own_node(self._client, [path])
        self._is_elsewhere = found is None
        if found is None:
            return ""
        if path not in found.same:
            return f"{found.name} does not offer it for a bind mount" * (path in found.unknown)
        from stack.check.kept_storage import suits

        node = self._inspect(found.id)
        if node["Spec"].get("Availability", "active") != "active":
            return f"{found.name} takes no new tasks"
        if not suits(constraints, node):
            return f"constraints keep its services away from {found.name}"
        return Node(found.id, found.name)
