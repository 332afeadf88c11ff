"""Converts text files to UTF-8, for the client and for the managers, which parse some secrets.

Windows PowerShell saves UTF-16, and some editors begin UTF-8 with a byte order mark.
"""

import codecs
from typing import Final

SAVE_AS_UTF_8: Final = "save the file as UTF-8"

_WIDE_ENCODINGS: Final = (
    ((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE), "utf-32"),  # first, as one begins like UTF-16's
    ((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE), "utf-16"),
)
_WIDE_LINE_ENDS: Final = (b"\r\0\n\0", b"\0\r\0\n")
_FIRST_CHARACTER_BYTES: Final = 2


class UnreadableText(ValueError):
    """A file's encoding is unknown; the message shows nothing of its content."""


def is_wide(content: bytes) -> bool:
    """Whether text is in UTF-16 or UTF-32, or has such lines, as PowerShell's ``>>`` appends."""
    has_mark = any(content.startswith(marks) for marks, _ in _WIDE_ENCODINGS)
    begins_wide = 0 in content[:_FIRST_CHARACTER_BYTES]
    return has_mark or begins_wide or any(end in content for end in _WIDE_LINE_ENDS)


def as_utf_8(content: bytes) -> bytes:
    """Return a text file without a byte order mark, converted if the mark names another encoding.

    Raises:
        UnreadableText: it `is_wide`, but has no such mark or is damaged.
    """
    for marks, encoding in _WIDE_ENCODINGS:
        if content.startswith(marks):
            try:
                return content.decode(encoding).encode()
            except UnicodeDecodeError:
                problem = f"not valid UTF-8 or {encoding.upper()}"
                raise UnreadableText(f"{problem}: {SAVE_AS_UTF_8}") from None
    if is_wide(content):
        problem = "not valid UTF-8, and may be UTF-16 without a byte order mark"
        raise UnreadableText(f"{problem}: {SAVE_AS_UTF_8}")
    return content.removeprefix(codecs.BOM_UTF8)
