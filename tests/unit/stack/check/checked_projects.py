"""Applies the rules of `stack check` to small projects."""

from textwrap import dedent

from stack.check.check import check
from stack.check.rule import Finding
from stack.compose.source import Source, SourceFile

BASE = "services:\n  web:\n    image: nginx:1.27\n"


def look(*texts: str, nodes: int | None = None) -> list[Finding]:
    files = tuple(
        SourceFile(f"{chr(ord('a') + number)}.yml", dedent(text).encode())
        for number, text in enumerate(texts)
    )
    return check(Source(files, "/srv/shop", {}, "/home/u"), nodes=nodes)


def web(*lines: str, top: str = "") -> str:
    return BASE + "".join(f"    {line}\n" for line in lines) + dedent(top)
