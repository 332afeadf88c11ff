"""Validates compose files against the JSON Schema of the Compose Specification.

The loader (`stack.compose.loader`) stops at its first error; this finds all violations at once. It
is also a second opinion: other tools may refuse a file that the loader accepts and the schema does
not. Missing keys are left to the loader, as another file may add them.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from jsonschema import Draft202012Validator, ValidationError
from jsonschema.validators import extend

from stack.check.project import KeyLocation
from stack.compose import structure, tree
from stack.compose.budget import Budget
from stack.compose.casts import cast
from stack.compose.interpolation import interpolate_tree, limited
from stack.compose.keys import ROOT, Key
from stack.compose.source import Source
from stack.compose.yaml_reader import read_yaml
from stack.errors import ComposeError


def schema_text() -> str:
    """The JSON Schema of the Compose Specification."""
    path = Path(structure.__file__).parent / "schema" / "compose-spec.json"
    return path.read_text(encoding="utf-8")


def violations(source: Source) -> Iterator[tuple[KeyLocation, str]]:
    """Find all places where the files of a project violate the schema.

    Files that cannot be parsed or interpolated are skipped: the loader reports them.
    """
    specification = _Specification()
    variables = {"COMPOSE_PROJECT_NAME": "stack", **source.environment}
    lookup = limited(variables.get)  # for all documents together
    budget = Budget()
    for file in source.files:
        try:
            documents = read_yaml(file.content, file.name, budget)
        except ComposeError:
            continue
        for document in documents:
            with suppress(ComposeError):  # Compose interpolates and casts before it validates
                root = interpolate_tree(document, lookup, lambda _name, _mark: None)
                with suppress(ComposeError):
                    root = cast(root, ROOT)
                yield from specification.violations(root)


class _Specification:
    """The schema, and a validator that reports each mistake at its own place."""

    def __init__(self) -> None:
        self._schema: dict[str, Any] = json.loads(schema_text())
        validator = extend(  # type: ignore[no-untyped-call]
            Draft202012Validator,
            {
                "additionalProperties": self._unknown_keys,
                "unevaluatedProperties": self._unknown_keys,
                "required": lambda *_: (),
                "uniqueItems": lambda *_: (),  # Compose removes duplicates before it validates
            },
        )
        self._validator = validator(self._schema)

    def violations(self, root: tree.Node) -> Iterator[tuple[KeyLocation, str]]:
        """Validate one document."""
        for error in self._validator.iter_errors(tree.to_plain(root)):
            types: dict[str, None] = {}
            while error.context:  # the errors of all alternatives, which differ in their types
                inner = [one for one in error.context if one.validator != "type" or one.path]
                if not inner:
                    types = {name: None for one in error.context for name in _types(one)}
                    break
                error = inner[0]  # noqa: PLW2901
            if error.validator in ("additionalProperties", "unevaluatedProperties"):
                yield self._unknown_key(error, root)
                continue
            place, node = _located(root, error.absolute_path)
            if tree.is_null(node):  # merging may remove it, or !reset has left it
                continue
            yield place, _problem(error, node, types)

    def _unknown_keys(
        self, validator: Any, allowed: Any, instance: Any, schema: Mapping[str, Any]
    ) -> Iterator[ValidationError]:
        """Yield an error for each unknown key; the library would yield one for all of them."""
        if allowed is not False or not isinstance(instance, dict):
            check = Draft202012Validator.VALIDATORS["additionalProperties"]
            yield from check(validator, allowed, instance, schema)
            return
        names, patterns = self._keys(schema)
        for name in instance:
            if name not in names and not any(re.search(one, name) for one in patterns):
                yield ValidationError("unknown key", path=(name,))

    def _unknown_key(self, error: ValidationError, root: tree.Node) -> tuple[KeyLocation, str]:
        *path, name = error.absolute_path
        place, parent = _located(root, path)
        assert isinstance(parent, tree.Mapping)
        schema: Any = error.schema
        names, patterns = self._keys(schema)
        problem = structure.unknown_key(str(name), names, None if path else ROOT)
        if not names:
            usual = "letters, digits, '.', '_' and '-'"
            allowed = "lower-case letters" if "^[a-z]+$" in patterns else usual
            problem = f"invalid name {name!r}: use {allowed}"
        return KeyLocation(place.path, parent.entries[str(name)].key_mark), problem

    def _keys(self, schema: Mapping[str, Any]) -> tuple[set[str], set[str]]:
        """The names and patterns of the keys that a schema allows, also by ``allOf``."""
        names = set(schema.get("properties", ()))
        patterns = set(schema.get("patternProperties", ()))
        for part in schema.get("allOf", ()):
            referred = self._schema["$defs"][part["$ref"].removeprefix("#/$defs/")]
            more_names, more_patterns = self._keys(referred)
            names |= more_names
            patterns |= more_patterns
        return names, patterns


def _problem(error: ValidationError, node: tree.Node, types: Mapping[str, None]) -> str:
    """Describe an invalid value; `types` are those of all alternatives, if it fits none."""
    if types or error.validator == "type":
        return structure.wrong_type(node, types or _types(error))
    if error.validator == "enum":
        choices: Any = error.validator_value
        return f"invalid value: expected {structure.one_of(choices)}"
    expected = _row(error.absolute_path).note if error.validator == "pattern" else ""
    if expected:
        return f"invalid value: expected {expected}"
    # The library's own message has the value, which may be secret.
    return f"invalid value: {error.validator} is {error.validator_value}"


def _types(error: ValidationError) -> list[str]:
    value: Any = error.validator_value
    return [value] if isinstance(value, str) else list(value)


def _row(steps: Iterable[str | int]) -> Key:
    row = ROOT
    for step in steps:
        row = row.items or row.child(str(step))
    return row


def _located(root: tree.Node, steps: Iterable[str | int]) -> tuple[KeyLocation, tree.Node]:
    node = root
    path = ""
    for step in steps:
        if isinstance(node, tree.Mapping):
            node = node.entries[str(step)].value
            path = f"{path}.{step}" if path else str(step)
        elif isinstance(node, tree.Sequence):
            node = node.items[int(step)]
            path = f"{path}[{step}]"
    return KeyLocation(path, node.mark), node
