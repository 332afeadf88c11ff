"""Splits a command string into words as a POSIX shell does.

Operators such as ``&&`` and ``|`` become ordinary words, as no shell runs the command.
"""

_BLANKS = " \t\n\r"
_ESCAPES = {"n": "\n", "t": "\t"}  # as in Docker Compose 5; a shell has none


def split_words(text: str) -> tuple[str, ...]:
    """Split at whitespace, except in quotes or after a backslash; there are no comments.

    Raises:
        ValueError: an unclosed quote, or a backslash at the end.
    """
    words: list[list[str]] = [[]]  # the parts of each; a quote adds an empty one
    quote = ""
    characters = iter(text)
    for character in characters:
        if character == "\\" and quote != "'":
            following = next(characters, None)
            if following is None:
                raise ValueError("the command ends with a backslash")
            words[-1].append(_ESCAPES.get(following, following))
        elif character in (quote or "'\""):
            quote = "" if quote else character
            words[-1].append("")
        elif character in _BLANKS and not quote:
            words.append([])
        else:
            words[-1].append(character)
    if quote:
        raise ValueError(f"unclosed quote {quote}")
    return tuple("".join(parts) for parts in words if parts)


def has_operators(words: tuple[str, ...]) -> bool:
    """Whether the command has shell operators, and so probably needs a shell."""
    return any(word in ("&&", "||", "|", ";", "&", ">", "<", ">>") for word in words)
