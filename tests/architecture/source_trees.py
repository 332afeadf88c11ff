"""Parses each file of the source once for all tests of this directory.

To parse the whole source takes seconds. `conftest` drops the trees after the last of these tests.
"""

import ast
import functools
from pathlib import Path


@functools.cache
def tree_of(file: Path) -> ast.Module:
    return ast.parse(file.read_text())


@functools.cache
def nodes_of(tree: ast.AST) -> list[ast.AST]:
    """Return what `ast.walk` yields, without the marks of loading and storing, in half its time."""
    nodes = [tree]
    for node in nodes:
        for name in node._fields:
            value = getattr(node, name)
            if isinstance(value, list):
                nodes += [member for member in value if isinstance(member, ast.AST)]
            elif name != "ctx" and isinstance(value, ast.AST):
                nodes.append(value)
    return nodes
