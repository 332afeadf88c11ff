"""Decodes the files of a project: UTF-8, or UTF-16 with a byte order mark as Windows writes it."""

from stack.compose.tree import Mark, fail
from stack.engine_api.text_files import SAVE_AS_UTF_8, UnreadableText, as_utf_8

BLANKS = tuple("\u00a0\u2002\u2003\u2007\u2009\u200b\u202f\u3000")
"""Characters that look like a space in an editor, or like nothing, and are none for YAML."""


def decode_text(content: bytes, file: str, errors: str = "strict") -> str:
    """Return a file's text without a byte order mark.

    Raises:
        ComposeError: the file has another encoding.
    """
    try:
        return as_utf_8(content).decode(errors=errors)
    except UnreadableText as error:
        raise fail(Mark(file, 1), "", str(error)) from None
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise fail(Mark(file, line), "", f"not valid UTF-8: {SAVE_AS_UTF_8}") from None


def decode_env_text(content: bytes, file: str) -> str:
    """Like `decode_text`, but keep stray bytes; `stack.compose.env_file` judges them."""
    return decode_text(content, file, "surrogateescape")


def odd_blank(where: str, character: str) -> str:
    """The message for one of `BLANKS`; `where` is like "the line is indented with"."""
    name = "a no-break space" if character == "\u00a0" else f"U+{ord(character):04X}"
    return f"{where} {name}: use ordinary spaces"
