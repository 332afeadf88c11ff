"""The source has none of the compressed forms that docs/style.md rules out."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.architecture.source_trees import nodes_of, tree_of

ROOT = Path(__file__).parents[2]
SOURCES = ("stack", "cluster", "tools")
COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
STATEMENTS_OF_FACT = ("is_", "has_", "was_", "are_", "may_", "can_")
PLAIN = {ast.Name, ast.Constant, ast.Attribute, ast.Call}
"""Most nodes are of these kinds, which are no compressed form themselves."""
MOST_LOOPS = 2


def is_condition(node: ast.expr) -> bool:
    match node:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()):
            return True
        case ast.Call(func=ast.Name(id="bool" | "any" | "all" | "isinstance")):
            return True
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return name.lstrip("_").startswith(STATEMENTS_OF_FACT)
    return False


def is_exchange(targets: list[ast.expr], values: list[ast.expr]) -> bool:
    """Whether a value reads one of the targets, as in a swap, so that the order would matter."""
    read = {ast.unparse(part) for value in values for part in ast.walk(value)}
    return any(ast.unparse(target) in read for target in targets)


def assigns(node: ast.AST) -> bool:
    return any(isinstance(part, ast.NamedExpr) for part in ast.walk(node))


def faults_of(node: ast.AST) -> Iterator[str]:
    match node:
        case ast.BinOp(op=ast.Mult(), left=left, right=right):
            if is_condition(left) or is_condition(right):
                yield "a value is multiplied by a condition"
        case ast.Assign(targets=[ast.Tuple(elts=targets)], value=ast.Tuple(elts=values)):
            if not is_exchange(targets, values):
                yield "several values are assigned at once"
        case ast.IfExp(body=ast.IfExp()) | ast.IfExp(orelse=ast.IfExp()):
            yield "conditional expressions are nested"
    if isinstance(node, (ast.BoolOp, ast.IfExp, *COMPREHENSIONS)) and assigns(node):
        yield "a longer expression has :="
    if isinstance(node, COMPREHENSIONS) and len(node.generators) > MOST_LOOPS:
        yield "a comprehension has too many loops"


@pytest.mark.parametrize(
    ("code", "count"),
    [
        ("words = ['--force'] * is_forced", 1),
        ("text = 's' * (count > 1)", 1),
        ("name, size = file.name, 0", 1),
        ("kind = 'a' if first else 'b' if second else 'c'", 1),
        ("found = [task for one in ids if (task := find(one))]", 1),
        ("if is_ready and (task := find(one)): pass", 1),
        ("all_three = [c for a in x for b in a for c in b]", 1),
        ("first, second = second, first", 0),
        ("host, port = address", 0),
        ("if (task := find(one)) is not None: pass", 0),
        ("line = '-' * width", 0),
    ],
)
def test_the_search_tells_compressed_forms_from_plain_ones(code: str, count: int) -> None:
    assert len([fault for node in nodes_of(ast.parse(code)) for fault in faults_of(node)]) == count


def test_the_source_has_no_compressed_form() -> None:
    found = []
    for file in sorted(file for top in SOURCES for file in (ROOT / top).rglob("*.py")):
        for node in nodes_of(tree_of(file)):
            if type(node) in PLAIN:
                continue
            found += (f"{file.relative_to(ROOT)}:{node.lineno}: {one}" for one in faults_of(node))
    assert not found, "docs/style.md has the plain forms:\n" + "\n".join(found)
