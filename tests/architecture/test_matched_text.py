"""No program decides by the words of one of our own messages.

The search sees words that are written in the module that matches them: as a literal, in a constant,
or in a collection that it loops over. It does not see punctuation, nor a single word unless that is
looked for in an error or in a variable that is named like a message. Whether the words are really
those of the program that a module names is for the reviewer to check.
"""

import ast
import functools
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple, get_args

import pytest

from stack.engine_api import rollout_rules
from stack.engine_api.conditions import ReasonCode
from stack.engine_api.task_reasons import TaskReason
from tests.architecture.source_trees import nodes_of, tree_of

ROOT = Path(__file__).parents[2]
INSTALLATION = "cluster/daemon/install/installation.py"
DECLARATION = "This module matches text of"
METHODS = {
    *("startswith", "endswith", "removeprefix", "removesuffix", "partition", "rpartition"),
    *("replace", "split", "rsplit"),
}
POSITIONS = {"find", "rfind", "index", "count"}  # tables have a `find` with two arguments
REGEX_FUNCTIONS = {"compile", "search", "match", "fullmatch", "sub", "subn", "findall", "finditer"}
LOOPS = (ast.For, ast.GeneratorExp, ast.ListComp, ast.SetComp, ast.DictComp)
TWO_WORDS = re.compile(r"[A-Za-z]{2} [A-Za-z]{2}")
ONE_WORD = re.compile(r"[A-Za-z]{3}")
MESSAGE = re.compile(r"""(\b(error|message|reason|warning|refusal)|"(Err|Error|Message|Reason)"\S*)(\.text|\)|\.lower\(\))*$""")  # fmt: skip


class Module(NamedTuple):
    path: str
    code: str
    head: str
    matched: set[str]  # the words that it looks for


@functools.cache
def modules() -> list[Module]:
    files = sorted((*ROOT.glob("stack/**/*.py"), *ROOT.glob("cluster/**/*.py")))
    return [
        module_of(str(file.relative_to(ROOT)), file.read_text(), tree_of(file)) for file in files
    ]


def module_of(path: str, code: str, tree: ast.Module) -> Module:
    head = " ".join((ast.get_docstring(tree) or "").split())
    return Module(path, code, head, matched_words(tree))


def searches(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr | None]]:
    """Yield what a node looks for, and the text in which it does, if that is known."""
    match node:
        case ast.Compare(left=left, ops=[ast.In() | ast.NotIn()], comparators=[right]):
            yield left, right
        case ast.Compare(left=left, ops=[ast.Eq() | ast.NotEq()], comparators=[right]):
            if isinstance(right, ast.Constant) and is_message(left):
                yield right, left
        case ast.Call(func=ast.Attribute(value=ast.Name(id="re"), attr=name), args=[pattern, *_]):
            if name in REGEX_FUNCTIONS:
                yield pattern, None
        case ast.Call(func=ast.Attribute(value=text, attr=name), args=[words, *more]):
            if name in METHODS or (name in POSITIONS and not more):
                yield words, text


def is_message(node: ast.expr | None) -> bool:
    return node is not None and bool(MESSAGE.search(ast.unparse(node).replace("'", '"')))


def literals(node: ast.expr, values: dict[str, ast.expr]) -> Iterator[str]:
    """Yield the strings of an expression, following the names in `values`."""
    match node:
        case ast.Constant(value=str(text)):
            yield text
        case ast.Name(id=name) if name in values:
            yield from literals(values[name], {k: v for k, v in values.items() if k != name})
        case ast.Tuple(elts=parts) | ast.List(elts=parts) | ast.Set(elts=parts):
            for part in parts:
                yield from literals(part, values)
        case ast.JoinedStr(values=parts):
            yield from (str(part.value) for part in parts if isinstance(part, ast.Constant))


def matched_words(tree: ast.Module) -> set[str]:
    """Return the literal words for which a module searches some text."""
    nodes = nodes_of(tree)
    constants: dict[str, ast.expr] = {}
    for statement in tree.body:
        match statement:
            case ast.Assign(targets=[ast.Name(id=name)], value=value):
                constants[name] = value
            case ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value):
                constants[name] = value
    for node in nodes:  # a constant that the module also writes is shared with itself
        if isinstance(node, ast.FormattedValue) and isinstance(node.value, ast.Name):
            constants.pop(node.value.id, None)
    found = set(searched_words(nodes, constants))
    for node in (node for node in nodes if isinstance(node, LOOPS)):
        for loop in [node] if isinstance(node, ast.For) else node.generators:
            if isinstance(loop.target, ast.Name) and any(literals(loop.iter, constants)):
                found.update(
                    searched_words(ast.walk(node), constants | {loop.target.id: loop.iter})
                )
    return found - {*get_args(TaskReason), *get_args(ReasonCode)}  # codes, and no words


def searched_words(nodes: Iterable[ast.AST], values: dict[str, ast.expr]) -> Iterator[str]:
    for node in (node for node in nodes if isinstance(node, (ast.Compare, ast.Call))):
        for wanted, text in searches(node):
            for words in literals(wanted, values):
                if TWO_WORDS.search(words) or (ONE_WORD.search(words) and is_message(text)):
                    yield words


@pytest.mark.parametrize(
    ("code", "words"),
    [
        ("'leader has changed' in text", {"leader has changed"}),
        ("'encrypt' in str(error)", {"encrypt"}),
        ("'exit' in run['Reason']", {"exit"}),
        ("message == 'finished'", {"finished"}),
        ("text.startswith(('no room', f'{kind} with name'))", {"no room", " with name"}),
        ("SIGNS = ('no room',)\nany(sign in text for sign in SIGNS)", {"no room"}),
        ("re.search('(in use|taken)', text)", {"(in use|taken)"}),
        ("status.reason == 'no-image' or status.reason == 'no image'", {"no image"}),
        ("'Labels' in spec or name.startswith('com.') or state == 'going back'", set()),
    ],
)
def test_the_search_finds_the_usual_ways_to_match_words(code: str, words: set[str]) -> None:
    assert module_of("example.py", code, ast.parse(code)).matched == words


def test_a_module_that_matches_words_says_whose_they_are() -> None:
    silent = {
        one.path: one.matched for one in modules() if one.matched and DECLARATION not in one.head
    }
    assert not silent, (
        f"use a class, a code or a reason; for another program say '{DECLARATION} NAME.'"
    )


def test_nothing_is_looked_for_in_the_error_of_a_task() -> None:
    """That text may quote a container, which could print Docker's words as well as ours."""
    error = r"""[\w.\[\]"]*(status\.(error|detail)\b|\["Err"\]|\.get\("Err", ""\))"""
    search = re.compile(rf" in {error}|{error}\.(startswith|endswith|partition|find)\(")
    assert search.search("UNHEALTHY in task.status.error")
    assert search.search('NO_BIND_SOURCE in status.get("Err", "")')
    lines = (line for module in modules() for line in module.code.splitlines())
    assert not [
        line for line in lines if ("Err" in line or "status." in line) and search.search(line)
    ]


@pytest.mark.parametrize(
    ("file", "copied"),
    [
        ("cluster/api/dashboard/differences.js", rollout_rules.AS_ROLLED_BACK),
    ],
)
def test_scripts_look_for_the_words_that_are_written(file: str, copied: str) -> None:
    """They cannot import a constant, so each has a copy."""
    assert copied in (ROOT / file).read_text()


@pytest.mark.parametrize(
    ("script", "writer", "words"),
    [
        ("stack/hosts/steps.sh", INSTALLATION, "The package itself stays"),
        ("packaging/debian/prerm", INSTALLATION, "The package itself stays"),
        ("packaging/debian/prerm", INSTALLATION, "--purge deletes it"),
        ("packaging/ci/deploy.sh", "stack/features/registry/push.py", ": pushed, "),
    ],
)
def test_shell_scripts_look_for_what_commands_print(script: str, writer: str, words: str) -> None:
    assert words in (ROOT / script).read_text()
    assert words in (ROOT / writer).read_text()


def test_stored_messages_that_are_compared_as_a_whole_stay_as_they_were_released() -> None:
    assert rollout_rules.AFTER_FAILURE == "after {} failed"
    assert rollout_rules.ROLLBACK_TO == "rollback to {}"
    assert rollout_rules.BACK_AFTER_FAILURE == "back to {}, as {} failed"
    assert rollout_rules.AS_ROLLED_BACK == "as rolled back"
    assert rollout_rules.PRUNED == "pruned"
    assert rollout_rules.REJECTED_BY_ENFORCER == "task rejected by constraint enforcer"
    assert rollout_rules.LOST_WITH_ENGINE == "stopped with its host or Docker Engine"
    assert rollout_rules.COMPLETED_FOR_GOOD == "finished for good"
    assert rollout_rules.STOPPED_FROM_OUTSIDE == "stopped from outside"
