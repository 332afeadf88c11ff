"""Parses environment files: Compose's ``.env`` syntax, and the raw one of ``docker run``.

In a ``.env`` file unquoted values end at `` #`` and are interpolated; values in double quotes are
interpolated too and have backslash escapes; values in single quotes are literal.  Quoted values may
span lines; only a comment may follow them.  A variable in a value is looked up in the environment
first, then in the file itself.  Only comments may have bytes that are not UTF-8, which arrive here
as surrogates.
"""

import re
from collections.abc import Callable, Mapping

from stack.compose.interpolation import (
    BadTemplate,
    Lookup,
    RequiredVariable,
    TooLong,
    interpolate,
    limited,
)
from stack.compose.tree import Mark, Notice
from stack.engine_api.text_files import NOT_UTF_8
from stack.errors import ComposeError

_START = re.compile(r"^[ \t]*([^# \t\n])", re.MULTILINE)  # of a line that is no comment
_KEY = re.compile(r"[ \t]*(?:export[ \t]+)?(?P<key>[\w.\-\[\]]+)[ \t]*(?P<sign>[=:]?)[ \t]*")
# "*+" saves memory
_QUOTED = re.compile(r""" "(?:[^"\\]|\\.)*+" | '(?:[^'\\]|\\.)*+' """, re.DOTALL | re.VERBOSE)
_STRAY_BYTE = re.compile(r"[\0\udc80-\udcff]")  # UTF-16 has a null byte beside each letter
_ESCAPES = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    '"': '"',
    "\\": "\\",
    "$": "$$",  # interpolation makes the two dollar signs one again
}
_Doubts = list[tuple[int, str]]  # positions of assignments, with warnings
_UNSET = (
    "the value has a variable that is not set, defaulting to an empty string: "
    "for a literal dollar sign write $$, or put the value in single quotes"
)
_AFTER_CARRIAGE_RETURN = re.compile(r"\r[ \t]*(?:export[ \t]+)?[\w.-]+=")
_CARRIAGE_RETURNS = (
    "a carriage return (CR) does not end a line, so the variables after it are not set: "
    "save the file with LF or CRLF line ends"
)
_KEPT_COMMENT = (
    "the comment becomes part of the value: "
    "move it to a line of its own, or put the value in quotes, an empty one too"
)


class BadValue(Exception):
    """A value that is not UTF-8, lacks its closing quote, or has text after that."""


def decode_env_text(content: bytes) -> str:
    """Return a file's text without a byte order mark; the parsers judge its stray bytes."""
    return content.decode("utf-8-sig", "surrogateescape")


def read_env_text(
    text: str,
    file: str,
    environment: Mapping[str, str] | Lookup,
    fallback: Lookup | None = None,
    *,
    warn: Callable[[Notice], None],
) -> dict[str, str]:
    """Parse a ``.env`` file.

    Args:
        text: the file's content.
        file: its name, for messages.
        environment: where variables in values are looked up first.
        fallback: where they are looked up last, after the file itself.
        warn: called for each value with a variable that is not set, or with a comment in it,
            and for lines that end with a carriage return alone.

    Raises:
        ComposeError: a line is not ``KEY=value``, or text follows a closing quote.
    """
    text = text.replace("\r\n", "\n")
    doubts: _Doubts = []
    values: dict[str, str] = {}
    first = environment.get if isinstance(environment, Mapping) else environment

    @limited
    def lookup(name: str) -> str | None:
        value = first(name)
        if value is None:
            value = values.get(name)
        return fallback(name) if value is None and fallback else value

    if joined := _AFTER_CARRIAGE_RETURN.search(text):
        warn(Notice(Mark(file, text.count("\n", 0, joined.start()) + 1), _CARRIAGE_RETURNS))
    position = 0
    while start := _START.search(text, position):
        position = _assignment(text, start.start(1), file, lookup, values, doubts)
    line = 1
    counted = 0
    for use, doubt in doubts:
        line += text.count("\n", counted, use)
        counted = use
        warn(Notice(Mark(file, line), doubt, hides_unset_variable=doubt.endswith(_UNSET)))
    return values


def read_raw_env_text(text: str, file: str, lookup: Lookup) -> dict[str, str]:
    """Parse lines of literal ``KEY=value``, as ``docker run --env-file`` does.

    `lookup` returns the value of a key without ``=``, and `file` is for messages.

    Raises:
        ComposeError: a line has no key, or whitespace in it.
    """
    values: dict[str, str] = {}
    for number, raw in enumerate(text.splitlines(), 1):
        line = raw.lstrip()
        if not line or line.startswith("#"):
            continue
        if _STRAY_BYTE.search(line):
            raise ComposeError(f"{file}:{number}: {NOT_UTF_8}")
        key, sign, value = line.partition("=")
        if not key or any(blank in key for blank in " \t"):
            raise ComposeError(f"{file}:{number}: expected KEY=value")
        if sign:
            values[key] = value
        elif (inherited := lookup(key)) is not None:
            values[key] = inherited
    return values


def _assignment(
    text: str, position: int, file: str, lookup: Lookup, values: dict[str, str], doubts: _Doubts
) -> int:
    """Parse one assignment into `values`; returns the position after it."""
    end = _line_end(text, position)

    def fail(problem: str) -> ComposeError:
        line = text.count("\n", 0, position) + 1  # only for errors: files may be long
        return ComposeError(f"{file}:{line}: {problem}")

    match = _KEY.match(text, position, end)
    has_sign = match is not None and bool(match["sign"])
    if not has_sign and _STRAY_BYTE.search(text[position:end].partition("#")[0]):
        raise fail(NOT_UTF_8)
    if not match:
        raise fail("expected KEY=value")
    key = match["key"]
    after = match.end()
    if not match["sign"]:
        rest = text[after:end].strip()
        if rest and not rest.startswith("#"):
            raise fail("whitespace in the key")
    missing: list[str] = []
    try:
        if match["sign"]:
            values[key], end = _value(text, after, end, lookup, missing.append)
        elif (inherited := lookup(key)) is not None:
            values[key] = inherited
    except (RequiredVariable, BadValue, TooLong) as error:
        raise fail(f"{key}: {error}") from None
    except BadTemplate:  # its message has the value, which may be secret
        problem = "unclosed quote or invalid variable (write $$ for a literal dollar sign)"
        raise fail(f"{key}: {problem}") from None
    if missing:  # the variable is not named, as its name may be part of a secret
        doubts.append((position, f"{key}: {_UNSET}"))
    if match["sign"] and _keeps_comment(text[match.end("sign") : end]):
        doubts.append((position, f"{key}: {_KEPT_COMMENT}"))
    return end


def _keeps_comment(written: str) -> bool:
    """Whether text that looks like a comment becomes part of a value.

    A ``#fff`` right after the equals sign does not look like a comment.
    """
    value = written.lstrip(" \t")
    if value.startswith("#"):
        return value != written or value.startswith(("# ", "#\t"))
    return not value.startswith(("'", '"')) and "\t#" in value.partition(" #")[0]


def _value(
    text: str, start: int, end: int, lookup: Lookup, unset: Callable[[str], None]
) -> tuple[str, int]:
    """Parse the value at `start`, in the line that ends at `end`.

    Returns the value and the end of its last line, as a quoted value may span lines.
    """
    quote = text[start : start + 1] if start < end else ""
    if quote not in ("'", '"'):
        raw = _checked(text[start:end].partition(" #")[0])
        return interpolate(raw.strip(), lookup, unset), end
    quoted = _QUOTED.match(text, start)
    if not quoted:
        raise BadValue(f"unclosed quote {quote}")
    end = _line_end(text, quoted.end())
    rest = text[quoted.end() : end].strip()
    if rest and not rest.startswith("#"):
        raise BadValue(f"text after the closing quote: write \\{quote} for a {quote} in the value")
    raw = _checked(quoted[0][1:-1])
    if quote == "'":
        return raw.replace("\\'", "'"), end
    return interpolate(_unescape(raw), lookup, unset), end


def _checked(raw: str) -> str:
    """Refuse a value with a stray byte, as any replacement would change a password."""
    if _STRAY_BYTE.search(raw):
        raise BadValue(NOT_UTF_8)
    return raw


def _unescape(raw: str) -> str:
    return re.sub(r"\\(0[0-7]{1,3}|.)", _escaped_character, raw, flags=re.DOTALL)


def _escaped_character(escape: re.Match[str]) -> str:
    """Return what a backslash escape stands for; an unknown one stays as it is."""
    is_octal = len(escape[1]) > 1
    return chr(int(escape[1], 8)) if is_octal else _ESCAPES.get(escape[1], escape[0])


def _line_end(text: str, position: int) -> int:
    end = text.find("\n", position)
    return len(text) if end < 0 else end
