"""Lists what the plan of a deployment changes, object by object and field by field.

Values of environment variables and contents of secrets and configs are never shown.  Passwords in
commands and labels are redacted where `redaction` recognizes them.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Literal

import msgspec

from stack.deploy.events import Action, Kind
from stack.deploy.plan import ObservedStack, Step, comparable
from stack.engine.payloads import Json, Task
from stack.engine_api.project_files import TARGETS, path_versions, shown_path
from stack.engine_api.redaction import HIDDEN, redacted, redacted_option
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.translate.json_members import member_at

_ENV = "TaskTemplate.ContainerSpec.Env"
_FILES = {f"TaskTemplate.ContainerSpec.{kind}s": f"{kind}Name" for kind in ("Secret", "Config")}
_PLACEMENT = "TaskTemplate.Placement"
_EXTENSIONS = f"Labels.{EXTENSION_LABEL}"
_OF_THE_TASK = (
    ".",  # a path of the project
    "TaskTemplate",
    "EndpointSpec",
    f"{_EXTENSIONS}.container",
    f"{_EXTENSIONS}.ports",
    f"{_EXTENSIONS}.post_start",
    f"{_EXTENSIONS}.pre_start",
    f"{_EXTENSIONS}.pre_stop",
    f"{_EXTENSIONS}.pull_policy",
)


class FieldChange(msgspec.Struct, frozen=True):
    """One member of an object; `before` or `after` is null where it is not there."""

    path: str
    before: Any
    after: Any


class ObjectChange(msgspec.Struct, frozen=True, kw_only=True):
    """The change of one object.

    `restarts` names the tasks that are replaced and `because` the members that make it necessary.
    `is_carried_out` is false for what only pruning would remove.
    """

    action: Action
    kind: Kind | Literal["volume"]
    name: str
    fields: tuple[FieldChange, ...] = ()
    restarts: tuple[str, ...] = ()
    because: tuple[str, ...] = ()
    is_carried_out: bool = True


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
            changed = (field.path for field in fields if field.path.startswith(_OF_THE_TASK))
            because = tuple(dict.fromkeys(one for one in changed if not one.startswith(_PLACEMENT)))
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


def text_lines(change: ObjectChange) -> Iterator[str]:
    """Yield a change as lines of text."""
    sign = {"create": "+", "update": "~", "remove": "-", "keep": " "}[change.action]
    note = "" if change.is_carried_out else " (only with --prune)"
    yield f"{sign} {change.kind} {change.name}: {change.action}{note}"
    for field in change.fields:
        if field.path in _FILES and (lines := list(_file_lines(field))):
            yield from lines
        elif field.path.startswith(".") and field.before == field.after:
            yield f"    ~ {field.path}: its content has changed"
        elif field.before is None:
            yield f"    + {field.path}: {_shown(field.after)}"
        elif field.after is None:
            yield f"    - {field.path}: {_shown(field.before)}"
        else:
            yield f"    ~ {field.path}: {_shown(field.before)} -> {_shown(field.after)}"
    if change.because:
        reasons = ", ".join(change.because)
        if change.restarts:
            yield f"    restarts {', '.join(change.restarts)}: {reasons}"
        else:
            yield f"    affects future tasks: {reasons}"


def _file_lines(field: FieldChange) -> Iterator[str]:
    """Yield a line for each file of a task whose secret or config changes, not the whole list."""
    before, after = (
        {(one.get("File") or {}).get("Name", ""): one for one in files or ()}
        for files in (field.before, field.after)
    )
    for target in sorted({*before, *after}):
        old = before.get(target)
        new = after.get(target)
        if old is None or new is None:
            sign = "+" if old is None else "-"
            yield f"    {sign} {field.path}[{target}]: {(old or new or {}).get(_FILES[field.path])}"
            continue
        for one in _fields(old, new):
            member = "" if one.path == _FILES[field.path] else f".{one.path}"
            if not one.path.endswith("ID") or one.path.startswith("File."):
                shown = f"{_shown(one.before)} -> {_shown(one.after)}"
                yield f"    ~ {field.path}[{target}]{member}: {shown}"


def _path_changes(
    before: Json, after: Json, versions: Mapping[str, Mapping[str, str]]
) -> Iterator[FieldChange]:
    """Yield the changes of the project's paths in two readable specs, and take these out of them.

    `versions` are the `path_versions` by the name of the archive.
    """
    old = _take_paths(before)
    new = _take_paths(after)
    found = []
    for path in sorted({*old, *new}):
        (was, former), (now, archive) = (one.get(path, (None, "")) for one in (old, new))
        if was != now:
            found.append(FieldChange(shown_path(path), was, now))
        contents = {versions.get(name, {}).get(path, name) for name in (former, archive)}
        if was and now and len(contents) > 1:
            found.append(FieldChange(shown_path(path), HIDDEN, HIDDEN))
    if not found and old != new:  # the same files in another archive
        found = [FieldChange(shown_path(p), HIDDEN, HIDDEN) for p in new if old[p] != new[p]]
    yield from found


def _take_paths(spec: Json) -> dict[str, tuple[str, str]]:
    """Remove the project's paths from a spec; return how each is mounted, and its archive."""
    container = member_at(spec, "TaskTemplate.ContainerSpec") or {}
    secrets = container.pop("Secrets", ())
    targets = [(one.get("File") or {}).get("Name", "") for one in secrets]
    archives = {target: one["SecretName"] for target, one in zip(targets, secrets, strict=True)}
    if rest := [s for s, at in zip(secrets, targets, strict=True) if not at.startswith(TARGETS)]:
        container["Secrets"] = rest
    document = (spec.get("Labels") or {}).get(EXTENSION_LABEL, {})
    found: dict[str, tuple[str, str]] = {}
    steps = (one.get("container", {}) for one in document.get("pre_start", ()))
    for settings in (document.get("container", {}), *steps):
        for one in (*settings.pop("project_files", ()), *settings.pop("volume_fills", ())):
            part = f"{one['subpath']} " if one.get("subpath") else ""
            how = f"in volume {one['volume']}" if "volume" in one else ""
            how = how or f"{part}read-only at {one['target']}"
            known, archive = found.get(one["path"], ("", ""))
            archive = archives.get(one.get("archive", ""), archive)
            found[one["path"]] = f"{known}, {how}".removeprefix(", "), archive
    return found


def _running(service: Step, tasks: Iterable[Task], node_names: Mapping[str, str]) -> Iterator[str]:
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
    """Return a normalized spec, with the extension label decoded."""
    found = comparable(spec, names)
    assert isinstance(found, tuple)
    plain: Json = found[0]
    if text := (plain.get("Labels") or {}).get(EXTENSION_LABEL):
        return {**plain, "Labels": {**plain["Labels"], EXTENSION_LABEL: json.loads(text)}}
    return plain


def _fields(before: Any, after: Any, path: str = "") -> Iterator[FieldChange]:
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
    old, new = (dict(one.partition("=")[::2] for one in each) for each in (before, after))
    for name in sorted({*old, *new}):
        if old.get(name) != new.get(name):
            yield FieldChange(
                f"{_ENV}.{name}",
                HIDDEN if name in old else None,
                HIDDEN if name in new else None,
            )


def _shown(value: Any) -> str:
    return value if value == HIDDEN else json.dumps(value, ensure_ascii=False, sort_keys=True)
