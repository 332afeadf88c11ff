"""Splits a command string into words as a POSIX shell does.

Operators such as ``&&`` and ``|`` become ordinary words, as no shell runs the command.
"""

from __future__ import annotations

_BLANKS = " \t\n\r"
_ESCAPES = {"n": "\n", "t": "\t"}  # as in Docker Compose 5; a shell has none


def split_words(text: str) -> tuple[str, ...]:
    """Split at whitespace, except in quotes or after a backslash; there are no comments.

    Raises:
        ValueError: an unclosed quote, or a backslash at the end.
    """
    words: list[str] = []
    word: list[str] | None = None
    quote = ""
    characters = iter(text)
    for character in characters:
        if quote == "'" and character != "'":
            assert word is not None
            word.append(character)
        elif character == "\\":
            following = next(characters, None)
            if following is None:
                raise ValueError("the command ends with a backslash")
            word = word or []
            word.append(_ESCAPES.get(following, following))
        elif quote:
            assert word is not None
            if character == quote:
                quote = ""
            else:
                word.append(character)
        elif character in "'\"":
            quote = character
            word = word or []
        elif character in _BLANKS:
            if word is not None:
                words.append("".join(word))
            word = None
        else:
            word = word or []
            word.append(character)
    if quote:
        raise ValueError(f"unclosed quote {quote}")
    if word is not None:
        words.append("".join(word))
    return tuple(words)


def has_operators(words: tuple[str, ...]) -> bool:
    """Whether the command has shell operators, and so probably needs a shell."""
    return any(word in ("&&", "||", "|", ";", "&", ">", "<", ">>") for word in words)
