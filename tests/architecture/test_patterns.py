"""Every regular expression needs linear time, as its input may be hostile.

Such a pattern finds many ways to match a text, or starts again at each letter, and tries them all
before it fails: the process hangs meanwhile.  The texts here are made of the pattern's own
letters: what leads to one of its repetitions, then a long run of a letter or of two.
"""

import ast
import importlib
import json
import re
from collections.abc import Iterable, Iterator
from itertools import product
from pathlib import Path
from re import _constants as code  # type: ignore[attr-defined]
from re import _parser as parser  # type: ignore[attr-defined]
from typing import Any

import pytest

from cluster.api.routing import _compiled
from cluster.api.serving.request_handler import TOKEN_ROUTES
from tests.architecture.source_trees import nodes_of, tree_of
from tests.support.all_routes import ROUTES
from tests.support.growth import grows_too_fast, seconds_of

ROOT = Path(__file__).resolve().parent.parent.parent
METHODS = ("findall", "finditer", "fullmatch", "match", "search", "split", "sub", "subn")
REPEATS = (code.MAX_REPEAT, code.MIN_REPEAT, code.POSSESSIVE_REPEAT)
KINDS = {code.CATEGORY_DIGIT: "1", code.CATEGORY_SPACE: " ", code.CATEGORY_WORD: "a"}
RUNS = 400
ENDS = ("", "\0")  # most patterns refuse the second, after all of the text
NOTICEABLE_S = 0.0000005  # for each letter; most patterns need a tenth of it
WITH_LONG_PATTERNS = ("stack/engine_api/redaction.py",)  # more work than all others together

Uses = Iterator[tuple[re.Pattern[Any], str]]
"""Patterns, each with a method that is called on it."""


def _modules() -> Iterator[str]:
    for package in ("cluster", "stack"):
        for file in sorted((ROOT / package).rglob("*.py")):
            if re.search(r"^import re$", file.read_text(), re.MULTILINE):
                yield str(file.relative_to(ROOT))


def _uses(file: str) -> Uses:
    """Yield the patterns of a module."""
    source = (ROOT / file).read_text()
    names = vars(importlib.import_module(file.removesuffix(".py").replace("/", ".")))
    calls = re.findall(rf"\b(\w+)\.({'|'.join(METHODS)})\(", source)
    of_variables = {method for name, method in calls if name not in {"re", *names}}
    for name, value in names.items():
        methods = {method for called, method in calls if called == name} or of_variables
        for pattern, method in product(_within(value), methods):
            yield pattern, method
    for call in nodes_of(tree_of(ROOT / file)):
        match call:
            case ast.Call(ast.Attribute(ast.Name("re"), method), [text, *_]) if method in METHODS:
                try:
                    value = eval(ast.unparse(text), dict(names))
                except NameError:
                    assert file in BUILT_LATER, f"{file}:{call.lineno}: test this pattern too"
                else:
                    yield re.compile(value), method


def _uses_in_routes() -> Uses:
    for route in (*ROUTES.routes, *TOKEN_ROUTES.routes):
        yield _compiled(route.pattern), "fullmatch"


def _uses_in_schemas() -> Uses:
    """Yield the patterns of the Compose Specification, and ours for its values."""
    schema = (ROOT / "stack/compose/schema/compose-spec.json").read_text()
    keys = (ROOT / "stack/compose/keys.py").read_text()
    found = re.findall(r'"pattern": (".*")|"patternProperties": \{\s*(".*?"):', schema)
    for text in {json.loads(one or other) for one, other in found}:
        yield re.compile(text), "search"
    for node in ast.walk(ast.parse(keys)):
        if isinstance(node, ast.keyword) and node.arg == "pattern":
            yield re.compile(ast.literal_eval(node.value)), "search"


BUILT_LATER = {
    "cluster/api/routing.py": _uses_in_routes,
    "stack/check/specification.py": _uses_in_schemas,
    "stack/compose/structure.py": _uses_in_schemas,
}
"""Where patterns are no constants, and what returns them."""


def _within(value: Any) -> Iterator[re.Pattern[Any]]:
    if isinstance(value, re.Pattern):
        yield re.compile(value.pattern, value.flags)
    elif isinstance(value, tuple | list):
        for one in value:
            yield from _within(one)


class _Letters:
    """What a pattern is made of."""

    def __init__(self, pattern: re.Pattern[Any]) -> None:
        text = pattern.pattern
        self.beginnings = {""}
        self.repeated: set[str] = set()
        self._walk(parser.parse(text, pattern.flags & ~re.DEBUG), "", is_repeated=False)

    def _walk(self, parts: Iterable[Any], before: str, *, is_repeated: bool) -> str:
        """Return a short text that the parts match, after `before`."""
        for kind, value in parts:
            if kind in REPEATS:
                least, most, inner = value
                self.beginnings.add(before)
                once = self._walk(inner, before, is_repeated=is_repeated or most > 9)
                self.beginnings.add(once)
                before += least * once[len(before) :]
            elif kind is code.BRANCH:
                options = [self._walk(one, before, is_repeated=is_repeated) for one in value[1]]
                before = options[0]
            elif kind is code.SUBPATTERN:
                before = self._walk(value[3], before, is_repeated=is_repeated)
            elif kind is code.ATOMIC_GROUP:
                before = self._walk(value, before, is_repeated=is_repeated)
            elif letters := _letters(kind, value):
                before += letters[0]
                if is_repeated or not letters[0].isalnum():
                    self.repeated.update(letters)
        return before


def _letters(kind: Any, value: Any) -> list[str]:
    """Return one letter of each kind that a part of a pattern matches."""
    if kind is code.LITERAL:
        return [chr(value)]
    if kind is code.RANGE:
        return [chr(value[0])]
    if kind is code.CATEGORY:
        return [KINDS.get(value, "!")]
    if kind is code.IN and value[0][0] is not code.NEGATE:
        return [letter for one in value for letter in _letters(*one)]
    if kind in (code.IN, code.NOT_LITERAL, code.ANY):
        return ["a", "="]
    return []


def _is_slow(use: tuple[re.Pattern[Any], str], beginning: str, run: str, end: str) -> bool:
    """Whether four times as many runs need far more than four times as long."""
    pattern, method = use

    def seconds(times: int) -> float:
        text: Any = beginning + run * times + end
        if isinstance(pattern.pattern, bytes):
            text = text.encode("latin-1", "replace")
        arguments = (text[:0], text) if "sub" in method else (text,)
        call = getattr(pattern, method)
        if method == "finditer":
            return seconds_of(lambda: list(call(text)))
        return seconds_of(lambda: call(*arguments))

    # In two steps: a letter costs up to three times more from the length on at which the
    # matcher's stack needs fresh pages, but that happens once.
    return all(
        grows_too_fast(seconds, runs, noticeable_s=NOTICEABLE_S * runs * len(run))
        for runs in (RUNS, 4 * RUNS)
    )


def _slow_text(use: tuple[re.Pattern[Any], str]) -> str | None:
    """Return the beginning of a text for which the time grows faster than the text."""
    letters = _Letters(use[0])
    runs = {one + other for one, other in product(letters.repeated, ("", *letters.repeated))}
    runs |= letters.beginnings - {""}
    for beginning, run, end in product(sorted(letters.beginnings), sorted(runs), ENDS):
        if _is_slow(use, beginning, run, end):
            return beginning + run * 3
    return None


@pytest.mark.slow
@pytest.mark.parametrize(("text", "method"), [(r"\s+$", "search"), (r"\d*\d+x", "match")])
def test_a_slow_pattern_is_found(text: str, method: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(globals(), "RUNS", RUNS // 2)  # harder to notice, at a quarter of the cost
    assert _slow_text((re.compile(text), method))


def _parameter(file: str) -> object:
    costly = [pytest.mark.slow, pytest.mark.variant(of="test_patterns_need_linear_time")]
    marks = costly if file in WITH_LONG_PATTERNS else []
    return pytest.param(file, marks=marks)


@pytest.mark.parametrize("file", [_parameter(file) for file in _modules()])
def test_patterns_need_linear_time(file: str) -> None:
    for pattern, method in {*_uses(file), *BUILT_LATER.get(file, tuple)()}:
        slow = _slow_text((pattern, method))
        assert slow is None, f"{method} of {pattern.pattern!r} is slow for {slow!r}..."
