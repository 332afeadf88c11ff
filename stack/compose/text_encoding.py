"""Decodes the files of a project: UTF-8, or UTF-16 with a byte order mark as Windows writes it."""

import codecs

from stack.compose.tree import Mark, fail

BLANKS = tuple("\u00a0\u2002\u2003\u2007\u2009\u200b\u202f\u3000")
"""Characters that look like a space in an editor, or like nothing, and are none for YAML."""

_UTF_16 = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def decode_text(content: bytes, file: str) -> str:
    """Return a file's text without a byte order mark.

    Raises:
        ComposeError: the file has another encoding.
    """
    try:
        text = content.decode("utf-16" if content.startswith(_UTF_16) else "utf-8")
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise fail(Mark(file, line), "", "not valid UTF-8: save the file as UTF-8") from None
    return text.removeprefix("\ufeff")


def odd_blank(where: str, character: str) -> str:
    """The message for one of `BLANKS`; `where` is like "the line is indented with"."""
    name = "a no-break space" if character == "\u00a0" else f"U+{ord(character):04X}"
    return f"{where} {name}: use ordinary spaces"
