"""Builds the JSON Schema that ``stack config --schema`` prints for editors.

It is the schema of the Compose Specification (`stack.check.specification`) with three changes:

- It has Stackyard's keys, from the tables in `stack.compose.keys` and `stack.compose.own_keys`.
- It refuses the ``x-`` keys that the loader takes for misspelt or misplaced ones of ours.
- It fits one file as it is written: a value may be a variable, and another file may add a key.

The top level of a file may have any ``x-`` key. The loader allows ours there if they hold anchors,
and a schema cannot see anchors.
"""

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from stack.check.misspelling_patterns import begins_like_allow, joined, misspelt
from stack.check.specification import schema_text
from stack.compose.keys import ROOT, Key, described, fields
from stack.compose.own_keys import (
    BIND_KEYS,
    DEFAULT_KEYS,
    HOST_NAME,
    INNER_KEYS,
    OWN_KEYS,
    PORT_KEYS,
    RENAMED_KEYS,
    SERVICE_KEYS,
    VOLUME_KEYS,
    usage,
)
from stack.compose.structure import accepted_types

Schema = dict[str, Any]

_SERVICE: Final = ROOT.child("services").child("")
_JOB: Final = ROOT.child("jobs").child("")
_MOUNT: Final = _SERVICE.child("volumes").items
_VOLUME: Final = ROOT.child("volumes").child("")
_SECRET: Final = ROOT.child("secrets").child("")

_VARIABLE: Final = r"\$"
_SCALARS: Final = ("string", "number", "boolean")
_FOREIGN_NAME: Final = "name_that_is_not_stackyards"
"""The definition that a name must fit unless it is one of ours in its right place."""

_SOURCES_OF_SECRETS: Final = ("file", "environment", "external", "driver", "x-command")


def editor_schema_text() -> str:
    """Return the schema as JSON."""
    schema: Schema = json.loads(schema_text())
    definitions = schema["$defs"]
    for name in ("service", "job", "pre_start_hook"):
        _flatten(definitions[name], definitions)
    del definitions["job"]["properties"]["triggers"]["anyOf"]  # another file may add the trigger
    _amend(schema, ROOT, definitions)
    schema["properties"]["include"]["type"] = accepted_types(ROOT.child("include"))  # also null
    schema["properties"]["x-stack"] = _top_level_block()
    definitions[_FOREIGN_NAME] = _foreign_name()
    schema["description"] = "The Compose Specification, changed to have the keys of Stackyard."
    return json.dumps(schema, indent=2) + "\n"


def _top_level_block() -> Schema:
    """Describe the defaults for volumes, and refuse nothing: the place may only hold anchors."""
    keys = {name: {"description": key.description} for name, key in DEFAULT_KEYS.items()}
    volumes = {"description": "The backups of all storage of the stack.", "properties": keys}
    return {
        "description": "Stackyard's settings for this stack.",
        "properties": {"volumes": volumes},
    }


def _flatten(schema: Schema, definitions: Mapping[str, Schema]) -> None:
    """Copy in the keys that a definition inherits; not all editors know `unevaluatedProperties`."""
    for part in schema.pop("allOf"):
        schema["properties"] |= _referred(part, definitions)["properties"]
    del schema["unevaluatedProperties"]


def _referred(schema: Schema, definitions: Mapping[str, Schema]) -> Schema:
    return definitions[schema["$ref"].removeprefix("#/$defs/")]


def _amend(schema: Schema, row: Key, definitions: Mapping[str, Schema]) -> None:
    """Change a part of the specification and all below it; `row` is its row in the key table.

    Several keys can share a part, so amending it again must change nothing.
    """
    for form in _forms(schema, definitions):
        form.pop("required", None)
        form.pop("uniqueItems", None)  # Compose removes duplicates before it validates
        _allow_variable(form)
        if row.items is not None and "items" in form:
            _amend(form["items"], row.items, definitions)
        if row.each is not None:
            for value in form.get("patternProperties", {}).values():
                _amend(value, row.each, definitions)
        if row.children is not None and "properties" in form:
            for name in row.children.keys() & form["properties"].keys():
                _amend(form["properties"][name], row.children[name], definitions)
            _add_own_keys(form, row)


def _forms(schema: Schema, definitions: Mapping[str, Schema]) -> Iterator[Schema]:
    """Yield the alternatives for a value, such as its short and its long syntax."""
    if "$ref" in schema:
        yield from _forms(_referred(schema, definitions), definitions)
    elif "oneOf" in schema:
        for form in schema["oneOf"]:
            yield from _forms(form, definitions)
    else:
        yield schema


def _allow_variable(schema: Schema) -> None:
    """Let a value be a variable where the schema allows only certain strings, or only booleans."""
    if schema.get("type") == "boolean":
        schema["type"] = ["boolean", "string"]
    limits = {name: schema.pop(name) for name in ("enum", "pattern") if name in schema}
    if limits:
        schema["anyOf"] = [limits, {"pattern": _VARIABLE}]


def _add_own_keys(schema: Schema, row: Key) -> None:
    """Add our keys to a mapping with fixed keys, and refuse those that only look like ours."""
    own = _own_rows(row)
    schema["properties"] |= {name: _of_row(key) for name, key in own.items()}
    schema["additionalProperties"] = False
    if not row.extensible or row is ROOT:
        return
    schema["patternProperties"] = {"^x-": {}}
    is_extension: Schema = {"pattern": "^x-"}
    if own:
        is_extension["not"] = {"enum": list(own)}
    schema["propertyNames"] = {"if": is_extension, "then": {"$ref": f"#/$defs/{_FOREIGN_NAME}"}}
    if "x-allow" in own:  # yaml-language-server applies only the first pattern that matches
        schema["patternProperties"] = {f"^{begins_like_allow()}": _list_of_hosts(), "^x-": {}}
    if row is _MOUNT:
        schema |= _only_at_bind_mounts()
    if row is _SECRET:
        schema |= _no_misspelt_command()


def _own_rows(row: Key) -> dict[str, Key]:
    """Return the rows of our keys that are valid in a mapping."""
    own = {name: key for name, key in (row.children or {}).items() if key.description}
    for name in row.own:
        own[name] = _x_stack_at(row) if name == "x-stack" else PORT_KEYS[name]
    return own


def _x_stack_at(row: Key) -> Key:
    if row is _SERVICE:
        keys = SERVICE_KEYS
        about = "this service: its domains, its schedule, and how it is deployed"
    elif row is _JOB:
        keys = {"time_limit": SERVICE_KEYS["time_limit"]}
        about = "this job"
    elif row is _VOLUME:
        keys = VOLUME_KEYS
        about = "this volume: its backups, and where its containers run"
    else:
        assert row is _MOUNT
        keys = BIND_KEYS | VOLUME_KEYS
        about = "this bind mount. Those of volumes are only for a relative path, such as ./data"
    return described(fields(keys), f"Stackyard's settings for {about}.", accepts="object|null")


def _of_row(row: Key) -> Schema:
    """Return the schema of one of our keys."""
    schema: Schema = {"type": accepted_types(row)}
    if row.description:
        schema["description"] = row.description
    if row.choices:
        schema["enum"] = list(row.choices)
        _allow_variable(schema)
    if "array" in schema["type"]:
        schema["items"] = _of_row(row.items) if row.items else {"type": _SCALARS}
    if row.children is not None:
        schema["properties"] = {name: _of_row(key) for name, key in row.children.items()}
        schema["additionalProperties"] = False
    return schema


def _foreign_name() -> Schema:
    """Return the schema of the name of another tool's ``x-`` key."""
    rules = [_unlike(misspelt(key), key) for key in OWN_KEYS]
    rules += [_unlike(joined(key), key) for key in (*PORT_KEYS, *INNER_KEYS)]
    rules += [_unlike(joined(former), key) for former, key in RENAMED_KEYS.items()]
    return {"allOf": rules}


def _unlike(pattern: str, meant: str) -> Schema:
    """Return the schema of a name that does not match a pattern, with the message for editors."""
    message = f"This key has no effect here: write {usage(meant)}."
    return {"pattern": f"^(?!{pattern})", "patternErrorMessage": message}


def _list_of_hosts() -> Schema:
    """Return the schema of a key such as ``x-allowed-hosts``, which with networks means ours."""
    message = f"This key has no effect: write {usage('x-allow')}."
    host = {"pattern": f"{HOST_NAME}|{_VARIABLE}", "patternErrorMessage": message}
    return {
        **host,
        "type": ["string", "array", "object"],
        "contains": host,
        "errorMessage": message,
    }


def _only_at_bind_mounts() -> Schema:
    """Return the rule that other mounts have no keys in ``x-stack``."""
    message = "This key has no effect here: it is for a bind mount or a top-level volume."
    no_keys = {"propertyNames": {"pattern": "^$", "patternErrorMessage": message}}
    return {
        "if": {"required": ["type"], "properties": {"type": {"enum": ["volume", "tmpfs"]}}},
        "then": {"properties": {"x-stack": no_keys}},
    }


def _no_misspelt_command() -> Schema:
    """Return the rule that a secret without a source has no name like ``x-command``."""
    message = "The secret has no value: write x-command."
    name = {"pattern": f"^(?!{misspelt('x-command')})", "patternErrorMessage": message}
    return {
        "if": {"anyOf": [{"required": [source]} for source in _SOURCES_OF_SECRETS]},
        "else": {"propertyNames": name},
    }
