"""Parses the configurations of nginx and Caddy, which consist of words and blocks in braces."""

import re
from typing import Final, NamedTuple

_QUOTED: Final = r'"(?:\\.|[^"\\])*"'
_NGINX_LEXEME: Final = rf"#[^\n]*|{_QUOTED}|'(?:\\.|[^'\\])*'|[;{{}}]|(?:\$\{{\w+\}}|[^\s;{{}}])+"
_CADDY_LEXEME: Final = rf"#[^\n]*|{_QUOTED}|`[^`]*`|\n|\S+"


class Directive(NamedTuple):
    """A directive, such as ``location / { … }``; `block` is None if it has no braces."""

    name: str
    arguments: tuple[str, ...] = ()
    block: list[Directive] | None = None


def parse_nginx(text: str) -> list[Directive]:
    """Parse a file in which a semicolon ends a directive."""
    return _parse(re.findall(_NGINX_LEXEME, text), end=";")


def parse_caddyfile(text: str) -> list[Directive]:
    """Parse a file in which a directive ends with its line."""
    return _parse(re.findall(_CADDY_LEXEME, text.removeprefix("\ufeff")), end="\n")


def _parse(lexemes: list[str], *, end: str) -> list[Directive]:
    """Nest the directives. The proxy runs with this text, so its braces are not checked."""
    open_blocks: list[list[Directive]] = [[]]
    words: list[str] = []
    for lexeme in (*lexemes, end):
        is_continued = lexeme == "\n" and words and words[-1].endswith(",")
        if lexeme.startswith("#") or is_continued:
            continue
        if lexeme not in {end, "{", "}"}:
            words.append(lexeme.strip("\"'"))
            continue
        name, *arguments = words or [""]
        if lexeme == "{":
            block: list[Directive] = []
            open_blocks[-1].append(Directive(name, tuple(arguments), block))
            open_blocks.append(block)
        elif words:
            open_blocks[-1].append(Directive(name, tuple(arguments)))
        if lexeme == "}" and len(open_blocks) > 1:
            open_blocks.pop()
        words = []
    return open_blocks[0]
