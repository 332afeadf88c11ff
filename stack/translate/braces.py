"""Keeps double braces as text in the values of a service that the cluster fills in as templates.

Those values are the variables, the host name and the mounts; `cluster.model.tasks.task_templates`
fills them in. A compose file means a template only if the value names a placeholder of Docker Swarm
or calls a function. The braces of any other value are sent escaped, so that every server and every
node restores them. Decision 0059 has the reasons.
"""

import json
import re
from collections.abc import Callable
from typing import Final

from stack.engine.payloads import Json
from stack.engine_api.backup_policy import without_policy
from stack.engine_api.extensions import label_json
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.translate.json_members import member_at, plain

# Few projects have braces, and `stack` starts faster without these modules.
lazy from stack.engine_api.go_template.builtin_functions import ANY, BUILTINS
lazy from stack.engine_api.go_template.lexer import tokens, unquoted
lazy from stack.engine_api.go_template.parser import parse
lazy from stack.engine_api.go_template.values import TemplateError

_OPEN: Final = "{{"
_ESCAPED: Final = "{{`{{`}}"
"""Differs from the ``{{"{{"}}`` that users write, so that `as_written` leaves theirs alone."""

_PLACEHOLDER: Final = re.compile(r"(?<![\w)])\.(?:Service|Task|Node)\b")
_MEMBER: Final = re.compile(r"\.\w")

Change = Callable[[str], str]


def as_sent(value: str) -> str:
    """Return a value of a compose file as the API takes it."""
    return value if is_template(value) else as_text(value)


def as_text(value: str) -> str:
    """Return a template whose result is exactly this value."""
    return value.replace(_OPEN, _ESCAPED)


def as_written(value: str) -> str:
    """Return a value of the API as a compose file has it; the inverse of `as_sent`."""
    text = value.replace(_ESCAPED, _OPEN)
    return text if as_sent(text) == value else value


def is_template(value: str) -> bool:
    """Whether a value of a compose file is meant as a template.

    A misspelt placeholder such as ``{{.Task.Solt}}`` counts too, so that it is refused.
    """
    actions = [part.partition("}}")[0] for part in value.split(_OPEN)[1:]]
    if not actions:
        return False
    return any(map(_PLACEHOLDER.search, actions)) or _is_computed(value)


def with_changed_values(spec: Json, change: Change) -> Json:
    """Return a service's spec with a change of each value that the cluster takes for a template."""
    if _OPEN not in str(spec):
        return spec
    spec = plain(spec)
    _change_container(member_at(spec, "TaskTemplate.ContainerSpec") or {}, change)
    label = (spec.get("Labels") or {}).get(EXTENSION_LABEL, "")
    if _OPEN in label:
        document = json.loads(label)
        for step in document.get("pre_start", ()):
            _change_members(step.get("environment") or {}, change)
            _change_container(member_at(step, "template.ContainerSpec") or {}, change)
        spec["Labels"][EXTENSION_LABEL] = label_json(document)
    return spec


def with_running_templates(wanted: Json, running: Json) -> Json:
    """Return a spec in which each unchanged value stays a template if it runs as one.

    A stored spec may have a value such as ``{{ "x" }}`` unescaped, and the service may rely on the
    result.
    """
    unescaped: dict[str, str] = {}

    def remember(value: str) -> str:
        if as_sent(value) != value:
            unescaped[as_sent(value)] = value
        return value

    with_changed_values(running, remember)
    return with_changed_values(wanted, lambda value: unescaped.get(value, value))


def _is_computed(value: str) -> bool:
    """Whether a value is a valid template that calls a function or spells out braces.

    The templates of other programs call the same functions, but with members of their own.
    """
    functions = dict(BUILTINS)
    functions["join"] = (str, 1, ANY)  # which Swarm adds; it is not called here
    try:
        parse(value, functions)
        words = list(tokens(value))
        texts = [unquoted(word) for word in words if word.kind == "text"]
    except TemplateError:
        return False
    members = [word.text for word in words if word.kind == "path" and _MEMBER.search(word.text)]
    if members:
        return any(map(_PLACEHOLDER.search, members))
    has_call = any(word.kind == "word" and word.text in functions for word in words)
    return has_call or any("{" in text or "}" in text for text in texts)


def _change_container(container: Json, change: Change) -> None:
    if container.get("Hostname"):
        container["Hostname"] = change(container["Hostname"])
    if container.get("Env"):
        variables = (variable.partition("=") for variable in container["Env"])
        container["Env"] = [f"{name}{sign}{change(value)}" for name, sign, value in variables]
    for mount in container.get("Mounts") or ():
        mount["Target"] = change(mount["Target"])
        if mount.get("Type") == "bind":  # the name of a volume cannot have braces
            mount["Source"] = change(mount["Source"])
        labels = member_at(mount, "VolumeOptions.Labels") or {}
        labels.update({name: change(text) for name, text in without_policy(labels).items()})
        _change_members(member_at(mount, "VolumeOptions.DriverConfig.Options") or {}, change)


def _change_members(texts: dict[str, str], change: Change) -> None:
    texts.update({name: change(text) for name, text in texts.items()})
