"""Splits a template into plain text and the tokens of the actions between ``{{`` and ``}}``."""

import math
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from stack.engine_api.go_template.values import TemplateError, from_bytes, is_character, to_bytes

_MAX_TOKENS: Final = 20_000
_SPACE: Final = " \t\r\n"
_INT64: Final = range(-(1 << 63), 1 << 63)

_OPEN: Final = re.compile(r"\{\{(?P<trims>-(?=[ \t\r\n]))?")
_COMMENT: Final = re.compile(r"\s?/\*[^*]*\*+(?:[^/*][^*]*\*+)*/(?P<trims>[ \t\r\n]-)?\}\}")
_TOKEN: Final = re.compile(
    r"""[ \t\r\n]*+(?:
        (?P<close>(?:(?<=[ \t\r\n])(?P<trims>-))?\}\})
      | (?P<sign>:=|=|,|\||\()
      | (?:
            (?P<text>"(?:[^"\\\n]|\\[^\n])*+"|`[^`]*+`)
          | (?P<character>'(?:[^'\\\n]|\\[^\n])++')
          | (?P<number>[-+]?\.?\d(?:[eEpP][-+]|[\w.])*+)
          | (?P<path>(?:\$\w*|\))(?:\.[^\W\d]\w*)*|(?:\.[^\W\d]\w*)+|\.)
          | (?P<word>[^\W\d]\w*)
        )(?=[ \t\r\n|),:]|\}\}|\Z)
    )""",
    re.VERBOSE,
)
_ESCAPE: Final = re.compile(
    r"\\(?:x([0-9a-fA-F]{2})|([0-3][0-7]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|(.))", re.DOTALL
)
_ESCAPES: Final = {
    "a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\",
}  # fmt: skip


class Token(NamedTuple):
    """A word of an action, or the plain text between actions, which has the kind ``plain``.

    The other kinds are the names of the groups in `_TOKEN`. A closing parenthesis is a ``path``,
    since members can follow it.
    """

    kind: str
    text: str
    at: int


def tokens(text: str) -> Iterator[Token]:
    """Return what a template consists of; white space is cut where ``{{-`` and ``-}}`` say so.

    Raises:
        TemplateError: something that is no word, an action that is not closed, or too many words.
    """
    for number, token in enumerate(_tokens(text)):
        if number > _MAX_TOKENS:
            raise TemplateError(f"a template has at most {_MAX_TOKENS} words", token.at)
        yield token


def _tokens(text: str) -> Iterator[Token]:
    at = 0
    is_cut = False
    while opened := _OPEN.search(text, at):
        start = opened.start()
        plain = text[at:start]
        plain = plain.lstrip(_SPACE) if is_cut else plain
        yield Token("plain", plain.rstrip(_SPACE) if opened["trims"] else plain, at)
        comment = _COMMENT.match(text, opened.end())
        if comment is not None and (opened["trims"] or text[opened.end()] == "/"):
            at = comment.end()
            is_cut = bool(comment["trims"])
            continue
        at = opened.end()
        while True:
            found = _TOKEN.match(text, at)
            if found is None:
                raise _syntax_error(text, at, start)
            kind = str(found.lastgroup)
            yield Token(kind, found[kind], found.start(kind))
            at = found.end()
            if kind == "close":
                is_cut = bool(found["trims"])
                break
    yield Token("plain", text[at:].lstrip(_SPACE) if is_cut else text[at:], at)


def _syntax_error(text: str, at: int, start: int) -> TemplateError:
    """Return the error for the position `at`, where no token begins, in the action at `start`."""
    rest = text[at:].lstrip(_SPACE)
    if not rest:
        return TemplateError("a template is opened by {{ and never closed", start)
    at = len(text) - len(rest)
    if rest.startswith("/*"):
        return TemplateError("a comment must fill its action: {{/* … */}}", at)
    if rest[0] in "\"'`":
        return TemplateError("a text in an action has no end, or no blank after it", at)
    return TemplateError("unexpected character in an action", at)


def unquoted(token: Token) -> str:
    """Return the text that a literal in quotes stands for.

    Raises:
        TemplateError: an escape that Go does not know.
    """
    quote = token.text[0]
    inner = token.text[1:-1]
    if quote == "`":
        return inner.replace("\r", "")

    def unescaped(found: re.Match[str]) -> str:
        byte, octal, short, long, other = found.groups()
        if other is not None:
            if other != quote and other not in _ESCAPES:
                raise TemplateError("unknown escape in a text", token.at)
            return _ESCAPES.get(other, other)
        if byte or octal:
            return from_bytes(bytes([int(byte, 16) if byte else int(octal, 8)]))
        code = int(short or long, 16)
        if not is_character(code):
            raise TemplateError("an escape in a text stands for no character", token.at)
        return chr(code)

    return from_bytes(to_bytes(_ESCAPE.sub(unescaped, inner)))


def number(token: Token) -> int | float:
    """Return the number that a literal stands for.

    Raises:
        TemplateError: it is none, or does not fit into 64 bits.
    """
    text = token.text
    if token.kind == "character":
        character = unquoted(token)
        if len(character) != 1:
            raise TemplateError("a character in quotes must be one", token.at)
        return ord(character)
    digits = text.lstrip("+-")
    is_octal = digits[0] == "0" and digits.isdigit()
    try:
        value = int(text, 8 if is_octal else 0)
    except ValueError:
        with suppress(ValueError):
            real = float(text)
            if math.isfinite(real) and not digits.isdigit():  # 089 is no float either
                return real
        raise TemplateError("bad number syntax", token.at) from None
    if value not in _INT64:
        raise TemplateError("a number overflows int", token.at)
    return value
