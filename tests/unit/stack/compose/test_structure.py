"""The key table accepts the same values as the schema of the Compose Specification."""

import json
import re
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from stack.check.specification import schema_text, violations
from stack.compose.casts import cast
from stack.compose.interpolation import interpolate_tree
from stack.compose.keys import ROOT, STEP
from stack.compose.source import Source, SourceFile
from stack.compose.structure import check_required, check_structure
from stack.compose.tree import DATE, RESET, Mapping, Node, Sequence, to_plain
from stack.compose.yaml_reader import read_yaml
from stack.errors import ComposeError
from tools.support.random_cases import cases, slow_after

CORPUS = Path(__file__).parents[3] / "compat" / "compose"
SCHEMA: dict[str, Any] = json.loads(schema_text())
VALIDATOR: Any = jsonschema.validators.extend(
    jsonschema.Draft202012Validator,
    {"uniqueItems": lambda *_: None},  # docker-compose removes duplicates first
)(SCHEMA)


def is_beyond_json(node: Node) -> bool:
    """Whether something in it has no form in JSON: a tag, or a date."""
    match node:
        case Mapping():
            return any(is_beyond_json(entry.value) for entry in node.entries.values())
        case Sequence():
            return any(is_beyond_json(item) for item in node.items)
        case _:
            return node.tag in (RESET, DATE)


def first_tree(path: Path) -> Node | None:
    try:
        for document in read_yaml(path.read_bytes(), path.name):
            tree = interpolate_tree(document, {"E": "1", "EMPTY": ""}.get, lambda _n, _m: None)
            return cast(tree, ROOT)
    except ComposeError:
        return None
    return None


def refusal_of_table(tree: Mapping) -> str:
    try:
        check_structure(tree)
        check_required(tree)
    except ComposeError as error:
        return str(error)
    return ""


def documents(schema: dict[str, Any]) -> st.SearchStrategy[Any]:
    """Values that a schema allows, and now and then others, at every depth."""
    if "$ref" in schema:
        return documents(SCHEMA["$defs"][schema["$ref"].removeprefix("#/$defs/")])
    alternatives = [documents(one) for one in schema.get("oneOf", ())]
    types = schema.get("type", [])
    kinds = [documents_of(kind, schema) for kind in ([types] if isinstance(types, str) else types)]
    kinds += [st.sampled_from(schema["enum"])] * 3 if "enum" in schema else []
    return st.one_of(*alternatives, *kinds, *alternatives, *kinds, ANY)


NAMES = st.sampled_from(["a", "b-1", "x-y", "A_.9", "no name", "", "ü", "image"])
TEXTS = st.sampled_from(["a", "", "10", "1.5", "true", "5m", "10s", "never", "every_12h", "all", "/x:/y", "host", "0x10", " "])  # fmt: skip
PLAIN = st.one_of(st.none(), st.booleans(), st.integers(-3, 70_000), st.sampled_from([0.5, 2.0]), TEXTS)  # fmt: skip
ANY = st.recursive(
    PLAIN,
    lambda one: st.lists(one, max_size=2) | st.dictionaries(NAMES, one, max_size=2),
    max_leaves=4,
)


def documents_of(kind: str, schema: dict[str, Any]) -> st.SearchStrategy[Any]:
    match kind:
        case "object":
            rows = {
                name: st.deferred(lambda row=row: documents(row))
                for name, row in schema.get("properties", {}).items()
            }
            needed = {name: rows[name] for name in schema.get("required", ()) if name in rows}
            fixed = st.sets(st.sampled_from(sorted(rows)), max_size=4) if rows else st.just(set())
            patterns = [*schema.get("patternProperties", {}).values()]
            values = st.one_of(*(st.deferred(lambda one=one: documents(one)) for one in patterns), ANY)  # fmt: skip
            return st.tuples(
                st.fixed_dictionaries(needed) if needed else st.just({}),
                fixed.flatmap(lambda names: st.fixed_dictionaries({n: rows[n] for n in names})),
                st.dictionaries(NAMES, values, max_size=1),
            ).map(lambda parts: {**parts[2], **parts[0], **parts[1]})
        case "array":
            items = schema.get("items")
            return st.lists(documents(items) if isinstance(items, dict) else ANY, max_size=3)
        case "string":
            return TEXTS
        case "integer" | "number":
            return st.integers(-3, 70_000)
        case "boolean":
            return st.booleans()
        case _:
            return st.none()


FILES = [str(path.relative_to(CORPUS)) for path in sorted(CORPUS.rglob("*.yml"))]
FINER = re.compile(
    r": (duplicate entry|missing key|.*, not null|-\d+ is below the minimum|invalid value '|must be a string or an integer, "
    r"not a number \(|must be a number, not '0777')"
    r"|\.: "  # an empty key, whose value the schema does not describe
)
"""What docker-compose refuses too, though not by the schema."""


@pytest.mark.parametrize("name", FILES)
def test_table_and_schema_agree_on_recorded_files(name: str) -> None:
    tree = first_tree(CORPUS / name)
    if not isinstance(tree, Mapping) or is_beyond_json(tree) or name == "inc-null.yml":
        return
    problem = next(iter(VALIDATOR.iter_errors(to_plain(tree))), None)
    refusal = refusal_of_table(tree)
    if not FINER.search(refusal):
        assert bool(refusal) == (problem is not None), f"table: {refusal}; schema: {problem}"


def properties(name: str) -> dict[str, Any]:
    schema = SCHEMA["$defs"][name]
    found = dict(schema["properties"])
    for part in schema.get("allOf", ()):
        found |= properties(part["$ref"].removeprefix("#/$defs/"))
    return found


SERVICE = properties("service")
CHECKED_MORE = {"gpus", "models", "pre_start", "storage_opt", "ulimits"}
"""Keys whose contents the schema hardly describes."""
CHECKED_LESS = {"cpu_percent", "mem_limit", "memswap_limit", "shm_size", "pre_start"}
"""docker-compose 2.40 takes fractions, the newer schema does not; pre_start has all these keys."""


def test_every_key_of_the_schema_is_in_the_table() -> None:
    assert set(SERVICE) == set(ROOT.child("services").child("").children or ())
    assert set(SCHEMA["properties"]) == set(ROOT.children or ())
    assert set(properties("pre_start_hook")) == set(STEP)


@pytest.mark.parametrize("key", slow_after(15, sorted(SERVICE)))
@settings(max_examples=cases(15), deadline=None, suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_table_and_schema_agree_on_every_value_of_a_service(key: str, data: st.DataObject) -> None:
    value = data.draw(documents(SERVICE[key]))
    document = {"services": {"web": {"image": "i", key: value}}}
    (tree,) = read_yaml(json.dumps(document), "a.yml")
    assert isinstance(tree, Mapping)
    refusal = refusal_of_table(tree)
    file = SourceFile("a.yml", json.dumps(document).encode())
    found = [message for _, message in violations(Source((file,), "/", {}))]
    if refusal and not found:  # a null, which only the table refuses, may come after the refusal
        has_null = "null" in json.dumps(value)
        assert has_null or FINER.search(refusal) or key in CHECKED_MORE, refusal
    if found and not refusal:
        assert key in CHECKED_LESS, found
