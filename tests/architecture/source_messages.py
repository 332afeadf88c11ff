"""Finds the messages in the source."""

import ast
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]


def messages() -> Iterator[tuple[str, str]]:
    """Yield the string literals that have a space. Others are keys and names, which must stay."""
    for path in source_files("stack/**/*.py", "cluster/**/*.py"):
        nodes = list(ast.walk(ast.parse((ROOT / path).read_text())))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and node not in docstrings and _is_text(node.value):
                yield f"{path}:{node.lineno}", str(node.value)


def source_files(*patterns: str) -> list[str]:
    paths = (path for pattern in patterns for path in ROOT.glob(pattern))
    return sorted(path.relative_to(ROOT).as_posix() for path in paths)


def _is_text(value: object) -> bool:
    return isinstance(value, str) and " " in value
