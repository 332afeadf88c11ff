"""Gives values of a cluster the form that they need in a compose file, for both of its writers."""

from collections.abc import Mapping
from typing import Any

from stack.compose.keys import ANY, ROOT, Key
from stack.compose.render import escaped
from stack.engine.payloads import Json
from stack.engine_api.well_known import IMAGE_LABEL, NAMESPACE_LABEL, PUBLIC_PORTS_LABEL


def user_labels(labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return labels without those that a deployment sets."""
    return {name: value for name, value in (labels or {}).items() if _is_of_user(name)}


def _is_of_user(label: str) -> bool:
    if label.startswith("com.stackyard."):
        return label == PUBLIC_PORTS_LABEL
    return label not in (NAMESPACE_LABEL, IMAGE_LABEL)


def for_a_file(compose: Json) -> Json:
    """Return a project in a form from which Docker Compose reads the same names and values."""
    return dict(escaped(_with_lists(compose, ROOT)))


def _with_lists(value: Any, key: Key) -> Any:
    """In a mapping of variables or labels, Compose takes a name with ``x-`` for an extension."""
    if isinstance(value, list):
        return [_with_lists(item, key.items or ANY) for item in value]
    if not isinstance(value, dict):
        return value
    if key.form == "key_values" and any(name.startswith("x-") for name in value):
        return [f"{name}={text}" for name, text in value.items()]
    return {name: _with_lists(item, key.child(name)) for name, item in value.items()}
