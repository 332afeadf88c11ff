"""Prints values as Go's package fmt does."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from stack.engine_api.go_template.values import (
    RAW_BYTES,
    Record,
    UnfitValue,
    Value,
    is_character,
    kind,
    to_bytes,
)
from stack.engine_api.wording import float_text

MAX_LENGTH: Final = 4_000_000
"""What one call may make, in characters."""

_VERB: Final = re.compile(
    r"%(?P<flags>[-+# 0]*)(?P<width>\d{1,6})?(?:\.(?P<precision>\d{0,6}))?"
    r"(?:\[(?P<index>\d{1,6})\])?(?P<verb>.?)",
    re.DOTALL,
)
_UNSAFE: Final = re.compile(r'["\\]|[^\x20-\x7e]')
_ESCAPES: Final = {
    '"': '\\"', "\\": "\\\\", "\a": "\\a", "\b": "\\b", "\f": "\\f", "\n": "\\n", "\r": "\\r",
    "\t": "\\t", "\v": "\\v",
}  # fmt: skip


@dataclass(frozen=True)
class _Form:
    """One verb of a format: how a value is to be printed."""

    verb: str
    flags: str = ""
    width: int = 0
    precision: int | None = None


_PLAIN: Final = _Form("v")


def shown(value: Value) -> str:
    """Return a value as Go prints it where no form is asked for."""
    return value if isinstance(value, str) else _printed(value, _PLAIN)


def printf(form: str, *values: Value) -> str:
    """Fill `values` in for the verbs of `form`; mistakes stand in the result, as with Go.

    Raises:
        UnfitValue: the result would be too long.
    """
    pieces = []
    length = 0
    for piece in _pieces(form, values):
        length += len(piece)
        if length > MAX_LENGTH:
            raise UnfitValue(f"printf makes too long a text: the limit is {MAX_LENGTH} characters")
        pieces.append(piece)
    return "".join(pieces)


def _pieces(form: str, values: Sequence[Value]) -> Iterator[str]:
    end = 0
    used = 0
    is_reordered = False
    for found in _VERB.finditer(form):
        yield form[end : found.start()]
        end = found.end()
        if found["index"]:
            used = int(found["index"]) - 1
            is_reordered = True
        verb = found["verb"]
        if not verb:
            yield "%!(NOVERB)"
        elif verb == "%":
            yield "%"
        elif not 0 <= used < len(values):
            yield f"%!{verb}({'BADINDEX' if found['index'] else 'MISSING'})"
        else:
            precision = None if found["precision"] is None else int(found["precision"] or 0)
            width = int(found["width"] or 0)
            yield _printed(values[used], _Form(verb, found["flags"], width, precision))
            used += 1
    yield form[end:]
    if used < len(values) and not is_reordered:
        yield f"%!(EXTRA {', '.join(map(_typed, values[used:]))})"


def _typed(value: Value) -> str:
    return "<nil>" if value is None else f"{kind(value)}={shown(value)}"


def _printed(value: Value, form: _Form) -> str:
    if form.verb == "T":
        return _padded(kind(value), form)
    match value:
        case Record():
            has_names = form.verb == "v" and "+" in form.flags
            members = (
                f"{name}:{_printed(member, form)}" if has_names else _printed(member, form)
                for name, member in value.members.items()
            )
            return f"{{{' '.join(members)}}}"
        case Mapping():
            pairs = (f"{_printed(key, form)}:{_printed(value[key], form)}" for key in sorted(value))
            return f"map[{' '.join(pairs)}]"
        case Sequence() if not isinstance(value, str):
            return f"[{' '.join(_printed(item, form) for item in value)}]"
        case _:
            return _padded(_bare(value, form), form)


def _padded(text: str, form: _Form) -> str:
    if "-" in form.flags:
        return text.ljust(form.width)
    return text.rjust(form.width, "0" if "0" in form.flags else " ")


def _bare(value: str | int | float | None, form: _Form) -> str:
    """Return a value without the blanks around it."""
    text: str | None
    match value:
        case str():
            text = _text(value, form)
        case bool():
            text = str(value).lower() if form.verb in "tv" else None
        case int():
            text = _integer(value, form)
        case float():
            text = _float(value, form)
        case None:
            text = "<nil>" if form.verb == "v" else None
    return f"%!{form.verb}({_typed(value)})" if text is None else text


def _text(text: str, form: _Form) -> str | None:
    cut = text if form.precision is None else text[: form.precision]
    match form.verb:
        case "v" if "#" in form.flags:
            return quoted(cut)
        case "v" | "s":
            return cut
        case "q":
            return f"`{cut}`" if "#" in form.flags and _is_raw(cut) else quoted(cut)
        case "x" | "X":
            data = to_bytes(text)[: form.precision]
            digits = data.hex(" ") if " " in form.flags else data.hex()
            return digits.upper() if form.verb == "X" else digits
        case _:
            return None


def _is_raw(text: str) -> bool:
    return "`" not in text and all(one.isprintable() or one == "\t" for one in text)


def quoted(text: str, quote: str = '"') -> str:
    """Return a text as a literal of Go."""

    def escaped(found: re.Match[str]) -> str:
        one = found[0]
        if one == '"' and quote != '"':
            return one
        code = ord(one)
        if one in _ESCAPES:
            return _ESCAPES[one]
        if one.isprintable():
            return one
        if code in RAW_BYTES:
            return f"\\x{to_bytes(one).hex()}"
        if one.isascii():
            return f"\\x{code:02x}"
        return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"

    return f"{quote}{_UNSAFE.sub(escaped, text)}{quote}"


def _character(code: int) -> str:
    return chr(code) if is_character(code) else "\N{REPLACEMENT CHARACTER}"


_OF_INTEGERS: Final[Mapping[str, Callable[[int], str]]] = {
    "b": lambda value: f"{value:b}",
    "c": _character,
    "q": lambda value: "'\\''" if value == ord("'") else quoted(_character(value), "'"),
    "U": lambda value: f"U+{value:04X}",
}


def _integer(value: int, form: _Form) -> str | None:
    if form.verb in _OF_INTEGERS:
        return _OF_INTEGERS[form.verb](value)
    return _number(value, form, "d") if form.verb in "vdoxX" else None


def _float(value: float, form: _Form) -> str | None:
    if form.verb in "vgG" and form.precision is None:
        return float_text(value)
    return _number(value, form, "g") if form.verb in "veEfFgG" else None


def _number(value: float, form: _Form, plain: str) -> str:
    """As Python does it, which is as C and Go do it; `plain` is what ``%v`` means."""
    verb, flags = (plain, form.flags.strip("+#")) if form.verb == "v" else (form.verb, form.flags)
    precision = "" if form.precision is None else f".{form.precision}"
    return f"%{flags}{form.width}{precision}{verb}" % value
