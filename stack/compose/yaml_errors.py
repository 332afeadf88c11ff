"""Finds the cause of an error of the YAML parser, for `stack.compose.yaml_reader`.

The parser reports where it gave up, which is often a line after the mistake, and uses the terms of
its grammar. This module matches text of the YAML library. None of its own messages quotes the file,
which may be secret.
"""

import re

from yaml.error import YAMLError

from stack.compose.odd_blanks import BLANKS, odd_blank
from stack.compose.tree import Mark, fail
from stack.engine_api.text_files import NOT_UTF_8
from stack.errors import ComposeError

_FORBIDDEN = re.compile("[^\t\n\r\x20-\x7e\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
_KEY = re.compile(r"""(?:- +)?["']?[\w./<-]+["']? *:(?P<next>.?)""")
_ODD_BLANK = re.compile(f"""(?:-|(?:- +)?["']?[\\w./<-]+["']? *:)([{"".join(BLANKS)}])""")
_ANCHOR_START = re.compile(r"(?:^|[\s\[{,])([&*])([\w-]*)$", re.ASCII)
_ANCHOR_REST = re.compile(r"[^\s\[\]{},]+")
_ANCHOR_NAMES = "the name of an anchor may have only A-Z, a-z, 0-9, - and _"
_NO_COLON = "could not find expected ':'"
_SECOND_COLON = "mapping values are not allowed"
_QUOTE = "put the value in quotes"
_REMEDIES = {
    "undefined alias": f"define the anchor above, or {_QUOTE} if it begins with *",
    "scanning an alias": f"{_QUOTE}, as it begins with *",
    "scanning an anchor": f"{_QUOTE}, as it begins with &",
    " tag": f"{_QUOTE}, as it begins with !",
    "block scalar": f"{_QUOTE} if it begins with | or >, or indent the lines of a block alike",
    "entries are not allowed": f"begin a list on a line of its own, or {_QUOTE}",
    "keys are not allowed": _QUOTE,
    "block node": _QUOTE,
    "escape": "write \\\\ for a backslash, or use single quotes",
    "quoted scalar": "close the quote",
}
"""The advice for each phrase that a message of the parser may contain."""


def syntax_error(error: YAMLError, file: str, text: str) -> ComposeError:
    """Return the error to show for one of the parser."""
    if forbidden := _FORBIDDEN.search(text):
        line = text.count("\n", 0, forbidden.start()) + 1
        if forbidden[0] == "\0":  # as UTF-32 has them, and UTF-16 without a byte order mark
            return fail(Mark(file, line), "", f"control character U+0000, or {NOT_UTF_8}")
        problem = f"control character U+{ord(forbidden[0]):04X}"
        remedy = "remove it, or write it as an escape in double quotes"
        return fail(Mark(file, line), "", f"{problem}: {remedy}")
    problem = getattr(error, "problem", None) or getattr(error, "reason", None) or str(error)
    if "undefined" in problem:  # the parser in Python adds the name
        problem = problem.partition(" '")[0]
    context = getattr(error, "context", None)
    began = getattr(error, "context_mark", None)
    mark = getattr(error, "problem_mark", None) or began
    if mark is None:
        return ComposeError(f"{file}: invalid YAML: {problem}")
    if began is not None and (_NO_COLON in problem or "end of stream" in problem):
        mark = began
    lines = [*text.splitlines(), "", ""]  # the parser may stop after the last one
    read = [
        (number, line.lstrip(" \t"))
        for number, line in enumerate(lines[: mark.line + 1], 1)
        if line.lstrip(" \t")[:1] not in ("", "#") and not line.startswith(("---", "%"))
    ]
    before = lines[mark.line][: mark.column]
    after = lines[mark.line][mark.column :]
    found = _foreign_line(read, lines) or _wrong_line(read, problem, before)
    if found:
        number, cause = found
        return fail(Mark(file, number), "", cause)
    if context and context not in problem and "any token" not in problem:
        problem = f"{problem} ({context})"
    if remedy := _anchor_remedy(text, before, after) or _remedy(problem, before, after):
        problem = f"{problem}: {remedy}"
    place = f"{file}:{mark.line + 1}:{mark.column + 1}"
    return ComposeError(f"{place}: invalid YAML: {problem}")


def _foreign_line(read: list[tuple[int, str]], lines: list[str]) -> tuple[int, str] | None:
    """Find text that was copied along from a web page or a terminal: return its line and cause.

    `read` has the number and text of each line up to the error, without comments and empty lines.
    """
    for number, _ in read[:1] + read[-1:]:
        if lines[number - 1].startswith(("```", "~~~")):
            return number, "the line is a Markdown code fence: remove both fences"
    for number, line in read:
        if line.startswith(BLANKS):
            return number, odd_blank("the line is indented with", line[0])
    for number, line in read[:1]:
        key = _KEY.match(line)
        is_yaml = (key and key["next"] not in ("~", "/")) or line.startswith(("{", "- ", "&", "!"))
        if not is_yaml and any(_KEY.match(later) for later in lines[number:]):
            return number, "text above the first key, as a title or a prompt: remove it, or add #"
    return None


def _wrong_line(read: list[tuple[int, str]], problem: str, before: str) -> tuple[int, str] | None:
    """Find the line that was meant as a key or an item and is read as text.

    Returns its number and the cause. `before` is the text in front of the error in its line.
    """
    is_continued = _SECOND_COLON in problem and ": " not in before
    for number, line in read[-2:] if is_continued else read[-1:]:
        if odd := _ODD_BLANK.match(line):
            return number, odd_blank(f"the {odd[0][-2]!r} is followed by", odd[1])
    if _NO_COLON not in problem and not is_continued:
        return None
    for number, line in read[-2:-1] if is_continued else read[-1:]:
        key = _KEY.match(line)
        if key and key["next"].strip() and not line.startswith("- "):
            return number, "no space after the colon: write 'key: value'"
        if not key and not line.startswith("- "):
            return number, "the line is neither 'key: value' nor '- item': fix it, or add #"
    return None


def _anchor_remedy(text: str, before: str, after: str) -> str:
    """Return advice if the parser has stopped in the name of an anchor; else "".

    Compose allows more characters there, but those of libyaml cannot be changed.
    """
    start = _ANCHOR_START.search(before)
    rest = _ANCHOR_REST.match(after)
    if start is None or rest is None:
        return ""
    name = start[2] + rest[0]
    if f"&{name}" in text and f"*{name}" in text:
        return f"{_ANCHOR_NAMES}: rename the anchor and its aliases"
    if start[1] == "&":
        return f"{_ANCHOR_NAMES}: rename it, or {_QUOTE} if this is no anchor"
    return ""


def _remedy(problem: str, before: str, after: str) -> str:
    if "any token" in problem and not after.startswith("\t"):
        return f"{_QUOTE}, as it begins with {after[:1]}"
    if "any token" in problem or "tab character" in problem:
        return "indent with spaces, not tabs"
    if _SECOND_COLON in problem and ": " in before:
        return f"{_QUOTE}, as it has a colon"
    if _SECOND_COLON in problem:
        return "the line continues the value above it: indent both alike"
    if "expected key" in problem or "expected '-'" in problem or "<block end>" in problem:
        if before.strip():
            return "put the whole value in quotes"
        return "check the indentation, and do not mix '- item' with 'key: value'"
    return next((remedy for words, remedy in _REMEDIES.items() if words in problem), "")
