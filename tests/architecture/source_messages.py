"""Finds the messages in the source."""

import ast
import functools
from pathlib import Path

from tests.architecture.source_trees import nodes_of, tree_of

ROOT = Path(__file__).parents[2]


@functools.cache
def messages() -> tuple[tuple[str, str], ...]:
    """Return the string literals that have a space. Others are keys and names, which must stay."""
    found = []
    for path in source_files("stack/**/*.py", "cluster/**/*.py"):
        nodes = nodes_of(tree_of(ROOT / path))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        texts = (node for node in nodes if isinstance(node, ast.Constant) and _is_text(node.value))
        found += ((f"{path}:{n.lineno}", str(n.value)) for n in texts if n not in docstrings)
    return tuple(found)


def source_files(*patterns: str) -> list[str]:
    paths = (path for pattern in patterns for path in ROOT.glob(pattern))
    return sorted(path.relative_to(ROOT).as_posix() for path in paths)


def _is_text(value: object) -> bool:
    return isinstance(value, str) and " " in value
