"""Prints texts, and fits them to the terminal: its width, colours and no control characters.

The secret values that `stack.deploy.secrets.hidden_values` knows are taken out here too.
"""

import json
import os
import sys
from typing import Final, TextIO
lazy from unicodedata import combining, east_asian_width

from stack.deploy.secrets.hidden_values import document_without_hidden, without_hidden

_DEFAULT_COLUMNS: Final = 80
_DEFAULT_LINES: Final = 24
"""The size of a classic terminal, for output that goes to none."""

_MAX_COLUMNS = 10_000

BOLD = "1"
DIM = "2"
RED = "31"
GREEN = "32"
YELLOW = "33"
_STYLES = ("0", BOLD, DIM, RED, GREEN, YELLOW)

_ESCAPES = {
    code: f"\\u{code:04x}"
    for codes in (range(32), range(127, 160), range(0x2028, 0x202F), range(0x2066, 0x206A))
    for code in codes
}
"""JSON's escapes for the characters that control a terminal or the direction of text."""

_LINE_ESCAPES = {code: text for code, text in _ESCAPES.items() if chr(code) not in "\n\t"}

ANSI_CHOICES: Final = ("auto", "never", "always")
_settings = {"ansi": "auto"}


def use_ansi(choice: str) -> None:
    """Apply one of `ANSI_CHOICES` to all further output; "always" forces only colours."""
    _settings["ansi"] = choice


def turn_colors_off() -> None:
    """Print no more colours, even after ``--ansi always``; programs that are started follow."""
    os.environ["NO_COLOR"] = "1"
    if _settings["ansi"] == "always":
        use_ansi("auto")


def size(*, err: bool = False) -> tuple[int, int]:
    """The columns and lines of the terminal at a standard stream, else 80 and 24; COLUMNS wins."""
    stream = sys.stderr if err else sys.stdout
    try:
        columns, lines = os.get_terminal_size(stream.fileno())
    except OSError, ValueError:  # not a terminal, or closed
        columns = lines = 0
    text = os.environ.get("COLUMNS", "")
    if text.isascii() and text.isdigit() and 0 < int(text) < _MAX_COLUMNS:
        columns = int(text)
    return columns or _DEFAULT_COLUMNS, lines or _DEFAULT_LINES


def is_capable(stream: TextIO) -> bool:
    """Whether a stream is a terminal that shows colours and can be redrawn; ignores NO_COLOR."""
    if _settings["ansi"] == "never":
        return False
    return stream.isatty() and os.environ.get("TERM", "") != "dumb"


def ellipsis() -> str:
    """Return what stands for missing letters, in the encoding of standard output."""
    try:
        "…".encode(sys.stdout.encoding or "utf-8")
    except UnicodeEncodeError:
        return "~"
    return "…"


def say(message: object = "", *, err: bool = False) -> None:
    """Print a line with its control characters escaped, unbuffered even in a pipe."""
    stream = sys.stderr if err else sys.stdout
    stream.write(harmless(str(message), err=err) + "\n")
    stream.flush()


def say_json(document: object, *, indent: int | None = None, ensure_ascii: bool = True) -> None:
    """Print a JSON document. Secrets are hidden before it is encoded, so that it stays valid."""
    text = json.dumps(document_without_hidden(document), indent=indent, ensure_ascii=ensure_ascii)
    sys.stdout.write(text.translate(_LINE_ESCAPES) + "\n")
    sys.stdout.flush()


def harmless(text: str, *, err: bool = False) -> str:
    """Escape a text's control characters, except line breaks, tabs and colours from `paint`."""
    text = without_hidden(text)
    if text.isprintable():
        return text
    shown = text.translate(_LINE_ESCAPES)
    if "\x1b" in text and _has_colors(err=err):
        for style in _STYLES:
            shown = shown.replace(f"\\u001b[{style}m", f"\x1b[{style}m")
    return shown


def one_line(text: str) -> str:
    """Make a user's text, such as a name, fit one line, and escape its control characters."""
    text = without_hidden(text)  # before the caller shortens it, which could leave half a secret
    return text if text.isprintable() else " ".join(text.split()).translate(_ESCAPES)


def _has_colors(*, err: bool) -> bool:
    if _settings["ansi"] == "always":
        return True
    return not os.environ.get("NO_COLOR") and is_capable(sys.stderr if err else sys.stdout)


def paint(text: str, style: str, *, err: bool = False) -> str:
    """Return a text in a colour, or unchanged where colours are not shown or not wanted."""
    return f"\x1b[{style}m{text}\x1b[0m" if _has_colors(err=err) else text


def text_width(text: str) -> int:
    """Return how many columns a text takes."""
    if text.isascii():
        return len(text)
    return sum(map(_letter_width, text))


def _letter_width(letter: str) -> int:
    if combining(letter):  # such as an accent, which shares the column of the letter before it
        return 0
    is_wide = east_asian_width(letter) in ("W", "F")
    return 2 if is_wide else 1


def show_progress(line: str) -> None:
    """Print a line to standard error."""
    say(line, err=True)
