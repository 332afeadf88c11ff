"""Decodes users' text files, which are in UTF-8, for the client and for the managers.

Compose files are decoded by the YAML library instead, in `stack.compose.yaml_reader`.
"""

import codecs
from typing import Final

SAVE_AS_UTF_8: Final = "save the file as UTF-8"
NOT_UTF_8: Final = f"not valid UTF-8: {SAVE_AS_UTF_8}, not as UTF-16, ANSI or binary"


def file_text(content: bytes) -> str:
    """Return a file's text without a byte order mark.

    Raises:
        ValueError: it is not UTF-8; the message shows nothing of the content.
    """
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError(NOT_UTF_8) from None
    if "\0" in text:  # UTF-16 without a mark decodes, with one of these beside each letter
        raise ValueError(NOT_UTF_8)
    return text


def login_lines(secret: bytes) -> list[bytes]:
    """Return the lines of a secret with the logins of a domain.

    Clusters have stored such secrets in UTF-16, and their visitors must not be locked out.
    """
    if secret.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        try:
            secret = secret.decode("utf-16").encode()
        except UnicodeDecodeError:
            return []
    return secret.removeprefix(codecs.BOM_UTF8).splitlines()
