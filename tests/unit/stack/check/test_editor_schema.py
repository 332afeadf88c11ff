"""The schema for editors and ``stack check`` agree, as judged by the library `jsonschema`."""

import copy
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft202012Validator

from stack.check.check import check
from stack.check.editor_schema import editor_schema_text
from stack.check.rules import NOT_LOADED
from stack.check.specification import violations
from stack.compose import tree
from stack.compose.casts import cast
from stack.compose.interpolation import interpolate_tree
from stack.compose.keys import ROOT, Key
from stack.compose.own_keys import (
    BIND_KEYS,
    INNER_KEYS,
    OTHER_WORDS,
    OWN_KEYS,
    POLICY_KEYS,
    PORT_KEYS,
    RENAMED_KEYS,
    ROUTE_KEYS,
    SERVICE_KEYS,
    VOLUME_KEYS,
    extension_problem,
)
from stack.compose.source import Source, SourceFile
from stack.compose.structure import check_structure
from stack.compose.yaml_reader import read_yaml
from stack.errors import ComposeError
from tests.unit.stack.project import load_texts

REPOSITORY = Path(__file__).parents[4]
SCHEMA = json.loads(editor_schema_text())
VALIDATOR = Draft202012Validator(SCHEMA)

Steps = tuple[str | int, ...]

PROJECT = {
    "services": {
        "web": {
            "image": "i",
            "ports": [{"target": 80}],
            "volumes": [{"type": "bind", "source": "./data", "target": "/data"}],
        }
    },
    "volumes": {"data": {}},
    "secrets": {"token": {"file": "token"}},
}
SERVICE = ("services", "web")
PORT = (*SERVICE, "ports", 0)
MOUNT = (*SERVICE, "volumes", 0)
VOLUME = ("volumes", "data")
SECRET = ("secrets", "token")

VALUES_BY_TYPE = {"boolean": True, "integer": 1, "duration": "1m", "words": ["cluster"]}
VALUES = {
    **dict.fromkeys(("schedule", "verify_at"), "0 3 * * *"),
    **dict.fromkeys(("http", "name", "redirect"), "example.com"),
    "protocol": "grpc",
    "password": "token",
}


def schema_errors(document: Any) -> list[str]:
    return [f"{one.json_path}: {one.message[:80]}" for one in VALIDATOR.iter_errors(document)]


def is_refused_by_check(document: Any) -> bool:
    file = SourceFile("compose.yaml", json.dumps(document).encode())
    findings = check(Source((file,), "/srv/shop", {}), decide_paths=lambda loaded: (loaded, []))
    return any(finding.rule == NOT_LOADED.id for finding in findings)


def is_refused_by_loader(document: Any) -> bool:
    """`check` reports the loader's error; this leaves out its rules, which take longer."""
    try:
        load_texts(json.dumps(document))
    except ComposeError:
        return True
    return False


def parsed(document: Any) -> tree.Node:
    (node,) = read_yaml(json.dumps(document), "compose.yaml")
    return node


def project_with(place: Steps, keys: dict[str, Any]) -> Any:
    project = copy.deepcopy(PROJECT)
    mapping: Any = project
    for step in place:
        mapping = mapping[step]
    if place == SECRET:
        mapping.clear()  # the new key is its source
    mapping.update(keys)
    return project


def typos_at(name: str, index: int) -> list[str]:
    before = name[:index]
    letter = name[index]
    after = name[index + 1 :]
    return [
        before + after,
        before + "q" + after,
        before + "q" + letter + after,
        before + after[:1] + letter + after[1:],
        before + letter.upper() + after,
        before + "_" + letter + after,
    ]


def all_typos(name: str) -> list[str]:
    typos = {typo for index in range(len(name)) for typo in typos_at(name, index)}
    return sorted({*typos, f"{name}s"} - {name})


# -- files that are right -----------------------------------------------------------------------


def as_written(node: tree.Node) -> Any:
    """Return a document with its variables in it, and without the keys that `!reset` removes."""
    if isinstance(node, tree.Mapping):
        values = {name: entry.value for name, entry in node.entries.items()}
        return {name: as_written(one) for name, one in values.items() if one.tag != tree.RESET}
    if isinstance(node, tree.Sequence):
        return [as_written(item) for item in node.items if item.tag != tree.RESET]
    return tree.to_plain(node)


def has_valid_structure(text: bytes) -> bool:
    """Whether a recorded file is free of mistakes in its structure; many have one on purpose."""
    try:
        for document in read_yaml(text, "compose.yaml"):
            filled = interpolate_tree(document, lambda _: None, lambda _name, _mark: None)
            check_structure(cast(filled, ROOT))
    except ComposeError:
        return False
    return not any(violations(Source((SourceFile("compose.yaml", text),), "/", {})))


def errors_in(text: bytes | str) -> list[str]:
    documents = read_yaml(text, "compose.yaml")
    return [error for document in documents for error in schema_errors(as_written(document))]


def files_in(*patterns: str) -> list[Path]:
    return sorted(path for pattern in patterns for path in REPOSITORY.glob(pattern))


@pytest.mark.slow
def test_the_schema_is_a_valid_json_schema() -> None:
    Draft202012Validator.check_schema(SCHEMA)


def test_the_schema_accepts_the_examples() -> None:
    files = files_in("compose_examples/**/*.y*ml", "tests/**/compose.yaml", "tests/**/stack.yml")
    assert len(files) > 10
    assert not {path: errors for path in files if (errors := errors_in(path.read_bytes()))}


@pytest.mark.slow
def test_the_schema_accepts_each_recorded_file_whose_structure_is_valid() -> None:
    files = files_in("tests/compat/compose/**/*.y*ml", "tests/compat/stack/**/*.y*ml")
    refused = {}
    accepted = 0
    for path in files:
        text = path.read_bytes()
        try:
            errors = errors_in(text)
        except ComposeError:  # it is no YAML
            continue
        if not errors:
            accepted += 1
        elif has_valid_structure(text):
            refused[path.name] = errors
    assert not refused
    assert accepted > len(files) / 2


def test_the_schema_accepts_the_compose_files_in_the_manual() -> None:
    refused = {}
    blocks = 0
    for page in files_in("README.md", "docs/**/*.md", "compose_examples/**/*.md"):
        for block in re.findall(r"^```yaml\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL):
            if re.search(r"^(services|volumes|networks|secrets|configs):", block, re.MULTILINE):
                blocks += 1
                if errors := errors_in(block):
                    refused[page.name, block] = errors
    assert not refused
    assert blocks > 20


def test_the_schema_accepts_variables_anchors_and_the_keys_of_other_tools() -> None:
    assert not errors_in(
        """
        x-stack: &hourly {backups: "${BACKUPS}", offsite: "${OFFSITE:-false}"}
        x-command: &command [serve]
        services:
          web:
            command: *command
            pull_policy: ${POLICY}
            depends_on: {db: {required: "${NEEDS_DB}"}}
            deploy: {update_config: {order: "${ORDER}"}, x-slack: "#ops"}
            x-stack: {http: [{name: a.example.com, port: "${PORT}", protocol: "${PROTOCOL}"}]}
            x-casaos: {anything: 1}
        volumes:
          data: {x-stack: {<<: *hourly, failover_after: false}}
        """
    )


# -- our keys -----------------------------------------------------------------------------------


def own_keys() -> Iterator[Any]:
    """Yield each key of ours at each place, with its row, and a function that writes it there."""

    def in_volume(key: str) -> Any:
        needs = {} if key in ("backups", "copies") else {"backups": 1}
        return lambda keys: {"x-stack": needs | keys}

    def case(place: Steps, key: str, row: Key, around: Any) -> Any:
        value = VALUES.get(key) or VALUES_BY_TYPE[row.value]
        return pytest.param(place, key, value, around, id=f"{'.'.join(map(str, place))}-{key}")

    for key, row in SERVICE_KEYS.items():
        yield case(SERVICE, key, row, lambda keys: {"x-stack": keys})
    for key, row in ROUTE_KEYS.items():
        yield case(SERVICE, key, row, lambda keys: {"x-stack": {"http": [{"name": "a.b"} | keys]}})
    for key, row in VOLUME_KEYS.items():
        yield case(VOLUME, key, row, in_volume(key))
        yield case(MOUNT, key, row, in_volume(key))
    for key, row in BIND_KEYS.items():
        yield case(MOUNT, key, row, lambda keys: {"x-stack": keys})
    for key, row in PORT_KEYS.items():
        yield case(PORT, key, row, dict)
    yield case(SECRET, "x-command", ROOT.child("secrets").child("").child("x-command"), dict)
    for place in (SERVICE, MOUNT, VOLUME):
        yield pytest.param(place, "x-stack", {}, dict, id=f"{place[-1]}-x-stack")


@pytest.mark.parametrize(("place", "key", "value", "around"), list(own_keys()))
def test_both_accept_a_key_of_ours_and_refuse_its_misspellings(
    place: Steps, key: str, value: Any, around: Any
) -> None:
    right = project_with(place, around({key: value}))
    assert not is_refused_by_loader(right)
    assert not schema_errors(right)
    for typo in set(typos_at(key, len(key) // 2)) - {key}:
        wrong = project_with(place, around({typo: value}))
        assert is_refused_by_loader(wrong), typo
        assert schema_errors(wrong), typo


def mappings(row: Key = ROOT, place: Steps = ()) -> Iterator[Steps]:
    """Yield the place of each mapping with fixed keys that a stack can have."""
    if row.status == "rejected":
        return
    if row.children is not None:
        yield place
        for name, child in row.children.items():
            yield from mappings(child, (*place, name))
    if row.each is not None:
        yield from mappings(row.each, (*place, "name"))
    if row.items is not None:
        yield from mappings(row.items, (*place, 0))


def has_refused_structure(document: Any) -> bool:
    try:
        check_structure(parsed(document))
    except ComposeError:
        return True
    return False


@pytest.mark.slow
def test_both_judge_misplaced_keys_alike_in_each_mapping_below_the_top() -> None:
    names = (*OWN_KEYS, "x-stak", "x-Allow", "x-hide_client", "x-stack.backups", "x-slack")
    places = [place for place in mappings() if place]
    assert len(places) > 50
    differences = []
    for place in places:
        for name in names:
            document: Any = {name: {} if name == "x-stack" else "true"}
            for step in reversed(place):
                document = [document] if step == 0 else {step: document}
            if has_refused_structure(document) == VALIDATOR.is_valid(document):
                differences.append(document)
    assert not differences


def test_both_judge_each_name_near_ours_alike() -> None:
    keys = (*INNER_KEYS, *OWN_KEYS, *RENAMED_KEYS)
    joined = [f"x-stack-{typo}" for key in keys for typo in all_typos(key)]
    near = [typo for key in (*OWN_KEYS, "x-stackyard") for typo in all_typos(key)]
    twice_wrong = [second for typo in all_typos("x-stack") for second in typos_at(typo, 4)]
    others = [f"x-{word}" for word in (*OTHER_WORDS, "stack-name", "stackyard.every", "stackyard")]
    names = [name for name in (*joined, *near, *twice_wrong, *others) if name.startswith("x-")]
    rules = SCHEMA["$defs"]["name_that_is_not_stackyards"]["allOf"]
    patterns = [re.compile(rule["pattern"]) for rule in rules]
    value = parsed("text")
    by_loader = {name for name in names if extension_problem(name, value, Key())}
    by_schema = {name for name in names if not all(one.search(name) for one in patterns)}
    assert by_schema == by_loader
    assert 0 < len(by_loader) < len(set(names))


@pytest.mark.parametrize(
    ("place", "keys", "is_refused"),
    [
        (PORT, {"x-allow-from": "10.0.0.0/8"}, True),
        (PORT, {"x-allowlist": ["cluster"]}, True),
        (PORT, {"x-allowed-hosts": ["example.com"]}, False),
        (PORT, {"x-allow": None}, True),
        (PORT, {"X-Allow": "cluster"}, True),
        (MOUNT, {"type": "volume", "source": "data", "x-stack": {"backups": 1}}, True),
        (SERVICE, {"x-stack": {"backups": 1}}, True),
        (SERVICE, {"x-stack": {"schedule": None}}, True),
        (SERVICE, {"x-stack": None}, False),
        (VOLUME, {"x-stack": {"host_path": True}}, True),
        (SECRET, {"file": "token", "x-commands": "another tool's"}, False),
    ],
)
def test_both_judge_alike_where_the_value_or_the_place_decides(
    place: Steps, keys: dict[str, Any], is_refused: bool
) -> None:
    project = project_with(place, keys)
    assert is_refused_by_check(project) == is_refused
    assert bool(schema_errors(project)) == is_refused


def test_each_member_of_a_backup_policy_has_a_row() -> None:
    assert VOLUME_KEYS.keys() == {"scratch", "shared", *POLICY_KEYS}


def test_each_key_of_ours_has_a_description_in_the_schema() -> None:
    def described(schema: Any, *, is_ours: bool = False) -> Iterator[str]:
        if isinstance(schema, list):
            for one in schema:
                yield from described(one, is_ours=is_ours)
        elif isinstance(schema, dict):
            for name, one in schema.get("properties", {}).items():
                if is_ours or name.startswith("x-"):
                    assert one["description"].endswith("."), name
                    yield name
                yield from described(one, is_ours=is_ours or name.startswith("x-"))
            yield from described([schema.get("items"), schema.get("oneOf")], is_ours=is_ours)

    names = set(described(list(SCHEMA["$defs"].values())))
    assert names == {*OWN_KEYS, *INNER_KEYS, *ROUTE_KEYS, "x-command"}
