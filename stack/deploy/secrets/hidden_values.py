"""Keeps the secret values of the running command out of all that it prints.

`stack.deploy.secrets.known_secrets` chooses the values. `stack.console.terminal` passes each line
through `without_hidden`, and so do builds and ``stack up`` with the output of builders and
containers.
"""

import json
from collections.abc import Iterable
from typing import Final

_PLACEHOLDER: Final = "***"

SHORTEST: Final = 6
"""Shorter values occur in any output, which hiding them would ruin."""

_hidden: dict[str, list[str]] = {}
"""The values by their first `SHORTEST` characters, as a large secret has thousands of lines."""


def hide_values(values: Iterable[str]) -> None:
    """Hide these values, and no others, in all further output."""
    _hidden.clear()
    hide_more_values(values)


def hide_more_values(values: Iterable[str]) -> None:
    """Hide these values too."""
    forms = {form for value in values for form in _printed_forms(value)}
    for form in forms:
        if len(form) >= SHORTEST:
            _hidden.setdefault(form[:SHORTEST], []).append(form)


def without_hidden(text: str) -> str:
    """Return a text with a placeholder for each hidden value."""
    if not _hidden:
        return text
    pieces = (text[start : start + SHORTEST] for start in range(len(text)))
    candidates = [value for piece in _hidden.keys() & pieces for value in _hidden[piece]]
    found = [value for value in candidates if value in text]
    for value in sorted(found, key=lambda one: (-len(one), one)):  # a long one may contain others
        text = text.replace(value, _PLACEHOLDER)
    return text


def document_without_hidden(document: object) -> object:
    """Hide values in the strings of a JSON document, and leave its keys and numbers as they are."""
    match document:
        case str():
            return without_hidden(document)
        case dict():
            return {key: document_without_hidden(member) for key, member in document.items()}
        case list() | tuple():
            return [document_without_hidden(item) for item in document]
        case _:
            return document


def bytes_without_hidden(content: bytes) -> bytes:
    """Like `without_hidden`, for a container's output, which need not be valid UTF-8."""
    text = without_hidden(content.decode(errors="surrogateescape"))
    return text.encode(errors="surrogateescape")


def hides_values() -> bool:
    """Whether any value is hidden."""
    return bool(_hidden)


def _printed_forms(value: str) -> tuple[str, ...]:
    """Return a value as it stands in plain text, in a line with single spaces, and in quotes."""
    in_json = json.dumps(value, ensure_ascii=False)[1:-1]
    return value, " ".join(value.split()), in_json, repr(value)[1:-1]
