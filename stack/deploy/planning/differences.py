"""Lists what the plan of a deployment changes, object by object and field by field.

Values of environment variables and contents of secrets and configs are never shown.  Passwords in
commands and labels are redacted where `redaction` recognizes them.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Literal, NamedTuple

import msgspec

from stack.deploy.events import Action, Kind
from stack.deploy.planning.change_lines import change_lines, shown_value
from stack.deploy.planning.plan import ObservedStack, Step, comparable
from stack.engine.payloads import Json, Task
from stack.engine_api.losses import Loss
from stack.engine_api.project_files import TARGETS, path_versions, shown_path
from stack.engine_api.redaction import HIDDEN, redacted, redacted_option
from stack.engine_api.well_known import (
    DECLARED_NETWORKS_LABEL,
    EXTENSION_LABEL,
    UNLIMITED_PORTS_LABEL,
)
from stack.translate.json_members import member_at

_ENV = "TaskTemplate.ContainerSpec.Env"
_NAME_MEMBERS = {
    f"TaskTemplate.ContainerSpec.{kind}s": f"{kind}Name" for kind in ("Secret", "Config")
}
"""For the lists of secrets and of configs in a spec, the member that names an item's object."""

_PLACEMENT = "TaskTemplate.Placement"
_EXTENSIONS = f"Labels.{EXTENSION_LABEL}"
_RESTARTING_PREFIXES = (
    ".",  # a path of the project
    "TaskTemplate",
    "EndpointSpec",
    f"Labels.{DECLARED_NETWORKS_LABEL}",
    f"Labels.{UNLIMITED_PORTS_LABEL}",
    f"{_EXTENSIONS}.container",
    f"{_EXTENSIONS}.ports",
    f"{_EXTENSIONS}.post_start",
    f"{_EXTENSIONS}.pre_start",
    f"{_EXTENSIONS}.pre_stop",
    f"{_EXTENSIONS}.pull_policy",
)
"""A changed field replaces tasks if its path begins like this, unless it is of the placement."""


class FieldChange(msgspec.Struct, frozen=True):
    """One member of an object; `before` or `after` is null where it is not there."""

    path: str
    before: Any
    after: Any


class ObjectChange(msgspec.Struct, frozen=True, kw_only=True):
    """The change of one object.

    `restarts` names the tasks that are replaced and `because` the members that make it necessary.
    `is_carried_out` is false for what only pruning would remove, and for withheld edits.
    """

    action: Action
    kind: Kind | Literal["volume"]
    name: str
    fields: tuple[FieldChange, ...] = ()
    restarts: tuple[str, ...] = ()
    because: tuple[str, ...] = ()
    is_carried_out: bool = True


class _MountedPath(NamedTuple):
    """How a service mounts a path of the project, and the secret that holds its files."""

    description: str | None = None  # None if the service does not mount it
    archive: str = ""


def changes_of(
    steps: Iterable[Step],
    observed: ObservedStack,
    tasks: Iterable[Task],
    node_names: Mapping[str, str],
    *,
    prune: bool,
) -> Iterator[ObjectChange]:
    """Yield what each step of a plan with pruning changes; unchanged objects are left out.

    `tasks` are those of the stack, and `node_names` the nodes' host names by their IDs.  Without
    `prune` removals are shown as not carried out.
    """
    tasks = list(tasks)
    names = observed.names
    steps = list(steps)
    archives = [item["Spec"] for item in observed.secrets.values()]
    archives += (step.request for step in steps if step.request and step.paths)
    versions = {one["Name"]: path_versions(one["Name"], one.get("Labels")) for one in archives}
    for fill in observed.unfilled:
        field = FieldChange(shown_path(fill.path), None, "copied into it once")
        yield ObjectChange(action="create", kind="volume", name=fill.volume, fields=(field,))
    for step in steps:
        if step.action == "keep" or step.paths:  # an archive shows at the services that mount it
            continue
        fields: tuple[FieldChange, ...] = ()
        because: tuple[str, ...] = ()
        if step.action == "update" and step.kind == "service":
            before = _readable(step.current["Spec"], names)
            after = _readable(step.request, names)
            paths = tuple(_path_changes(before, after, versions))
            fields = (*paths, *_fields(before, after))
            because = tuple(dict.fromkeys(one.path for one in fields if _restarts_tasks(one)))
        elif step.action == "update":
            labels = step.current["Spec"].get("Labels") or {}
            fields = tuple(_fields({"Labels": labels}, {"Labels": step.request["Labels"]}))
        yield ObjectChange(
            action=step.action,
            kind=step.kind,
            name=step.name,
            fields=fields,
            restarts=tuple(_running(step, tasks, node_names)) if because else (),
            because=because,
            is_carried_out=prune or step.action != "remove",
        )


def withheld_changes(withheld: Mapping[str, Iterable[Loss]]) -> Iterator[ObjectChange]:
    """Yield a change that is not carried out for each volume with withheld edits."""
    for volume, losses in withheld.items():
        fields = tuple(FieldChange(loss.name, None, "withheld") for loss in losses)
        yield ObjectChange(
            action="keep", kind="volume", name=volume, fields=fields, is_carried_out=False
        )


def _restarts_tasks(field: FieldChange) -> bool:
    return field.path.startswith(_RESTARTING_PREFIXES) and not field.path.startswith(_PLACEMENT)


def text_lines(change: ObjectChange) -> Iterator[str]:
    """Yield a change as lines of text."""
    sign = {"create": "+", "update": "~", "remove": "-", "keep": " "}[change.action]
    note = "" if change.is_carried_out else " (only with --prune)"
    yield f"{sign} {change.kind} {change.name}: {change.action}{note}"
    for field in change.fields:
        file_lines = list(_file_lines(field)) if field.path in _NAME_MEMBERS else []
        if file_lines:
            yield from file_lines
        elif field.path.startswith(".") and field.before == field.after:
            yield f"    ~ {field.path}: its content has changed"
        else:
            for line in change_lines(field.path, field.before, field.after):
                yield f"    {line}"
    if change.because:
        reasons = ", ".join(change.because)
        if change.restarts:
            yield f"    restarts {', '.join(change.restarts)}: {reasons}"
        else:
            yield f"    affects future tasks: {reasons}"


def _file_lines(field: FieldChange) -> Iterator[str]:
    """Yield a line for each file of a task whose secret or config changes, not the whole list."""
    name_member = _NAME_MEMBERS[field.path]
    before = _by_target(field.before)
    after = _by_target(field.after)
    for target in sorted({*before, *after}):
        place = f"{field.path}[{target}]"
        if target not in before:
            yield f"    + {place}: {after[target].get(name_member)}"
        elif target not in after:
            yield f"    - {place}: {before[target].get(name_member)}"
        else:
            for change in _fields(before[target], after[target]):
                is_object_id = change.path.endswith("ID") and not change.path.startswith("File.")
                if not is_object_id:
                    member = "" if change.path == name_member else f".{change.path}"
                    shown = f"{shown_value(change.before)} -> {shown_value(change.after)}"
                    yield f"    ~ {place}{member}: {shown}"


def _by_target(references: Iterable[Json] | None) -> dict[str, Json]:
    return {_target_of(reference): reference for reference in references or ()}


def _target_of(reference: Json) -> str:
    """Return where a container gets a secret or config."""
    target: str = (reference.get("File") or {}).get("Name", "")
    return target


def _path_changes(
    before: Json, after: Json, versions: Mapping[str, Mapping[str, str]]
) -> Iterator[FieldChange]:
    """Yield the changes of the project's paths in two readable specs, and take these out of them.

    `versions` identify the content of each path, by the name of its archive. A change from `HIDDEN`
    to `HIDDEN` stands for changed content.
    """
    old = _take_paths(before)
    new = _take_paths(after)
    found = []
    for path in sorted({*old, *new}):
        former = old.get(path, _MountedPath())
        wanted = new.get(path, _MountedPath())
        if former.description != wanted.description:
            found.append(FieldChange(shown_path(path), former.description, wanted.description))
        former_content = versions.get(former.archive, {}).get(path, former.archive)
        wanted_content = versions.get(wanted.archive, {}).get(path, wanted.archive)
        if former.description and wanted.description and former_content != wanted_content:
            found.append(FieldChange(shown_path(path), HIDDEN, HIDDEN))
    if not found and old != new:  # the same files in another archive
        moved = [path for path in new if old[path] != new[path]]
        found = [FieldChange(shown_path(path), HIDDEN, HIDDEN) for path in moved]
    yield from found


def _take_paths(spec: Json) -> dict[str, _MountedPath]:
    """Remove the project's paths from a spec; return how each is mounted, and its archive."""
    archives = _take_archives(spec)
    document = (spec.get("Labels") or {}).get(EXTENSION_LABEL, {})
    found: dict[str, _MountedPath] = {}
    steps = (step.get("container", {}) for step in document.get("pre_start", ()))
    for settings in (document.get("container", {}), *steps):
        for mount in (*settings.pop("project_files", ()), *settings.pop("volume_fills", ())):
            known = found.get(mount["path"], _MountedPath())
            description = _describe_mount(mount)
            if known.description:
                description = f"{known.description}, {description}"
            archive = archives.get(mount.get("archive", ""), known.archive)
            found[mount["path"]] = _MountedPath(description, archive)
    return found


def _take_archives(spec: Json) -> dict[str, str]:
    """Remove the secrets with archives from a spec; return the names of all secrets by target."""
    container = member_at(spec, "TaskTemplate.ContainerSpec") or {}
    secrets = container.pop("Secrets", ())
    if others := [secret for secret in secrets if not _target_of(secret).startswith(TARGETS)]:
        container["Secrets"] = others
    return {_target_of(secret): secret["SecretName"] for secret in secrets}


def _describe_mount(mount: Json) -> str:
    if "volume" in mount:
        return f"in volume {mount['volume']}"
    part = f"{mount['subpath']} " if mount.get("subpath") else ""
    return f"{part}read-only at {mount['target']}"


def _running(service: Step, tasks: Iterable[Task], node_names: Mapping[str, str]) -> Iterator[str]:
    """Iterate over the running tasks of a service as ``name.slot@node``, in the order of slots."""
    found = []
    for task in tasks:
        is_wanted = task.get("DesiredState") == "running"
        is_own = task.get("ServiceID") == service.object_id
        if is_own and is_wanted and task["Status"].get("State") == "running":
            node = task.get("NodeID", "")
            name = f"{service.name}.{task.get('Slot') or node}@{node_names.get(node, node)}"
            found.append((task.get("Slot", 0), name))
    return (name for _, name in sorted(found))


def _readable(spec: Json, names: Mapping[str, str]) -> Json:
    """Return a normalized spec in which our own settings, the JSON in one label, are decoded."""
    normalized = comparable(spec, names).spec
    labels = normalized.get("Labels") or {}
    if text := labels.get(EXTENSION_LABEL):
        return {**normalized, "Labels": {**labels, EXTENSION_LABEL: json.loads(text)}}
    return normalized


def _fields(before: Any, after: Any, path: str = "") -> Iterator[FieldChange]:
    """Yield the members below `path` that differ, without values that may be secret."""
    if before == after:
        return
    if path == _ENV:
        yield from _variables(before or [], after or [])
    elif isinstance(before, dict) and isinstance(after, dict):
        for name in sorted({*before, *after}):
            here = f"{path}.{name}" if path else name
            yield from _fields(before.get(name), after.get(name), here)
    elif isinstance(before, dict | None) and isinstance(after, dict | None) and path:
        yield from _fields(before or {}, after or {}, path)
    else:
        option = path.partition("Options.")[2]
        show = redacted_option if option else redacted
        name = option or path.partition("Labels.")[2]
        yield FieldChange(path, show(before, name), show(after, name))


def _variables(before: Iterable[str], after: Iterable[str]) -> Iterator[FieldChange]:
    old = _variable_values(before)
    new = _variable_values(after)
    for name in sorted({*old, *new}):
        if old.get(name) != new.get(name):
            yield FieldChange(
                f"{_ENV}.{name}",
                HIDDEN if name in old else None,
                HIDDEN if name in new else None,
            )


def _variable_values(assignments: Iterable[str]) -> dict[str, str]:
    parts = (assignment.partition("=") for assignment in assignments)
    return {name: value for name, _, value in parts}
