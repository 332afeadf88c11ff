"""Names the characters that look like a space or like nothing, and are none for YAML."""

BLANKS = tuple("\u00a0\u2002\u2003\u2007\u2009\u200b\u202f\u3000")


def odd_blank(where: str, character: str) -> str:
    """The message for one of `BLANKS`; `where` is like "the line is indented with"."""
    name = "a no-break space" if character == "\u00a0" else f"U+{ord(character):04X}"
    return f"{where} {name}: use ordinary spaces"
