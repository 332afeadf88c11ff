"""Writes the rules of `stack.compose.own_keys` for misspelt keys as regular expressions.

A JSON Schema can judge a name only by a pattern. The patterns use what Python, JavaScript and Java
have in common, which leaves out the flag for ignoring case. They are for
`stack.check.editor_schema`, whose tests compare them with the rules.
"""

from typing import Final

from stack.compose.own_keys import OTHER_WORDS, letters_of

_PUNCTUATION: Final = r"[\W_]*"
_ANY_LETTER: Final = rf"(?:[^\W_]{_PUNCTUATION})"
_START: Final = f"x-{_PUNCTUATION}"
_SHORTEST_JOINED: Final = 4  # letters after x-stack; fewer are too easily another word


def misspelt(key: str) -> str:
    """Return a pattern for an ``x-`` key and the names that are one typo away from it."""
    word = _word(key)
    forms = [_with_typo(word)]
    if key == "x-stack":
        product = _spelled("stackyard")
        forms += [f"{_ANY_LETTER}{product}", f"{product}{_ANY_LETTER}?"]
    other_words = "|".join(map(_spelled, sorted(OTHER_WORDS)))
    return f"{_START}(?!(?:{other_words})$)(?:{'|'.join(forms)})$"


def joined(key: str) -> str:
    """Return a pattern for names that join ``x-stack`` and a key, such as ``x-stack.backups``."""
    product = f"{_spelled('stack')}(?:{_spelled('yard')})?"
    is_long_enough = f"(?={_ANY_LETTER}{{{_SHORTEST_JOINED}}})"
    return f"{_START}{product}{is_long_enough}(?:{_spelled('x')})?{_with_typo(_word(key))}$"


def begins_like_allow() -> str:
    """Return a pattern for names such as ``x-allow-from``, and not for ``x-allow`` itself."""
    return f"(?!x-allow$){_START}{_spelled('a')}(?:{_spelled('l')})+{_spelled('ow')}"


def _word(key: str) -> str:
    return letters_of(key.removeprefix("x-"))


def _with_typo(word: str) -> str:
    """Match a word in which at most one letter is missing, added, changed or swapped."""
    if not word:
        return f"{_ANY_LETTER}?"
    first = word[0]
    rest = word[1:]
    forms = [
        _spelled(first) + _with_typo(rest),  # the typo comes later
        f"{_ANY_LETTER}?{_spelled(rest)}",  # the first letter is missing or changed
        _ANY_LETTER + _spelled(word),  # a letter is added before it
    ]
    if rest:
        forms.append(_spelled(rest[0] + first + rest[1:]))
    return f"(?:{'|'.join(forms)})"


def _spelled(word: str) -> str:
    """Match a word in any case, with any punctuation after each letter."""
    return "".join(f"[{letter}{letter.upper()}]{_PUNCTUATION}" for letter in word)
