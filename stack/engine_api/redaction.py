"""Redacts what looks like a secret in settings that are shown, such as a password in a command.

A secret is recognized by what precedes it: an option, variable or label with a revealing name, the
user name in a URL or of a CIFS mount, or the password option of a program such as mysql or curl.
The client redacts the differences that it shows before a deployment.

The dashboard and read-only tokens get less, from `without_values`. Variables, commands, contents
and their digests are hidden whatever they look like, and only the rest is left to the patterns.
"""

import functools
import json
import re
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Any, Final

from stack.engine_api.content_digest import without_digest
from stack.engine_api.packs import PACKS_LABEL
from stack.engine_api.project_files import FILES_LABEL, PATH_DIGESTS_LABEL, SOURCE_LABEL
from stack.engine_api.well_known import CONTENT_LABEL, EXTENSION_LABEL

HIDDEN: Final = "(not shown)"

_OURS: Final = "com.stackyard."  # labels, some of which hold settings as JSON
_OPTIONS: Final = "Options"  # of drivers for volumes, networks and logs
_OPTION_NAME: Final = re.compile(r"pass|pwd|secret|token|credential|auth|key", re.IGNORECASE)
_ENVIRONMENT: Final = "environment"  # of a hook; variables are never shown

_COMMANDS: Final = frozenset({"command", "args", "test", "dump", "restore"})
"""In lower case, the members with the commands of containers, hooks, health checks and backups."""

_KINDS_OF_CHECK: Final = ("NONE", "CMD", "CMD-SHELL")
_CONTENTS: Final = frozenset(
    {"Data", CONTENT_LABEL, PATH_DIGESTS_LABEL, FILES_LABEL, SOURCE_LABEL, PACKS_LABEL}
)
"""The members with the content of a file, or with a digest that would confirm a guess at it."""

_FILE_IDS: Final = {"SecretName": "SecretID", "ConfigName": "ConfigID"}

_SECRET_ENDINGS: Final = (
    "pass", "password", "passwd", "passphrase", "pwd", "secret", "token", "credential",
    "credentials", "api[_-]key", "apikey", "access[_-]key", "accesskey", "private[_-]key",
    "privatekey", "auth", r"basicauth\.users",
)  # fmt: skip
"""The endings of names that reveal a secret. They are lookbehinds, so a long name is read once."""

_VALUE: Final = r"""(?:"[^"]*"?|'[^']*'?|[^\s,;&"']+)"""
_NAMED: Final = "|".join(f"(?<={end})" for end in _SECRET_ENDINGS)
_OPTION: Final = re.compile(rf"-[\w.-]++(?:{_NAMED})", re.IGNORECASE)
_SECRET_NAME: Final = re.compile(rf"[\w.-]++(?:{_NAMED})", re.IGNORECASE)
_ASSIGNED: Final = re.compile(
    rf"(=)(?<=[a-z]=)(?:{_NAMED.replace(')', '=)')}){_VALUE}", re.IGNORECASE
)
_SPACED: Final = re.compile(rf"(-(?<![\w.-]-)[\w.-]++(?:{_NAMED})\s++)(?!-){_VALUE}", re.IGNORECASE)
_ADDRESS: Final = re.compile(r"(//[^/\s:\[]*+:)(?!\d++/)(?:(?!//[^/\s:@]*+:)\S)+(?=@)")
"""Up to the last "@" before the next address; digits before a slash are a port."""

_CIFS_USER: Final = re.compile(r"((?<![\w?&])user(?:name)?=[^\s,%=]*+%)[^,]+", re.IGNORECASE)
_BEFORE: Final = r"\s(?:[^;&|]{0,80}?\s)?"  # what is between a program and its option
_SHORT: Final = re.compile(
    rf"""((?>(?:mysql|mariadb)[\w-]{{0,30}}+{_BEFORE}-p|mongo\w{{0,30}}+{_BEFORE}-p\s*+"""
    rf"""|redis-cli{_BEFORE}-a\s*+|(?>curl{_BEFORE}(?:-u|--user(?![\w-])))"""
    rf"""[\s=]*+["']?[^\s:;&|"']*+:))"""
    rf"""(?!{re.escape(HIDDEN)})(?:"[^"\x1f]*"?|'[^'\x1f]*'?|[^\s;&|"']+)"""
)
_PATTERNS: Final = (
    ("=", _ASSIGNED), ("-", _SPACED), ("//", _ADDRESS), ("%", _CIFS_USER), (" -", _SHORT),
)  # fmt: skip
"""Each pattern with what a text must have to match it, as most texts match none."""

_SHORT_OPTIONS: Final = ("-p", "-a", "-u", "--user")
_BETWEEN: Final = "\x1f"  # between the words of a command; a space for patterns
_LONGEST: Final = 8192  # how much of a text is looked at; the rest is hidden
_LONGEST_NAME: Final = 100
_CACHED_NAMES: Final = 1024  # the same names recur in every service and task


def redacted(value: Any, name: str = "") -> Any:
    """Return a setting without recognizable secrets; `name` is the name of the setting."""
    match value:
        case str() if _is_document(value, name):
            return _redacted_document(value, redacted)
        case str():
            return HIDDEN if value and is_secret_name(name) else _redacted_text(value)
        case list() | tuple():
            return _redacted_words(value) if _are_words(value) else [redacted(one) for one in value]
        case dict() if name == _OPTIONS:
            return {key: redacted_option(one, key) for key, one in value.items()}
        case dict():
            return {key: _redacted_member(key, member) for key, member in value.items()}
        case _:
            return value


def redacted_option(value: Any, name: str) -> Any:
    """Return an option of a driver without secrets.

    It may consist of others, as `o` of a volume: "username=a,password=b;c".
    """
    if not isinstance(value, str):
        return redacted(value, name)
    if value and _OPTION_NAME.search(name):
        return HIDDEN
    parts = (part.partition("=") for part in _redacted_text(value).split(","))
    return ",".join(
        f"{inner}={HIDDEN}" if text and _OPTION_NAME.search(inner) else f"{inner}{equals}{text}"
        for inner, equals, text in parts
    )


def without_values(value: Any, name: str = "") -> Any:
    """Return a response of the API without values of variables, commands, contents and secrets.

    Of each variable the name remains, and of a health check its kind.
    """
    match value:
        case dict() if name == _OPTIONS:
            return redacted(value, name)
        case dict():
            return _members_without_values(value, name)
        case list() | tuple() if name == "Env":
            return [_name_of(str(one)) for one in value]
        case list() | tuple() if value and not isinstance(value[0], str):
            return [without_values(one) for one in value]
        case [first, *rest] if name == "Test" and first in _KINDS_OF_CHECK:
            return [first, HIDDEN] if rest else [first]
        case [_, *_] if name.lower() in _COMMANDS:
            return [HIDDEN]
        case str() if name in _CONTENTS:
            return HIDDEN
        case str() if _is_document(value, name):
            return _redacted_document(value, without_values)
        case _:
            return redacted(value, name)


def is_secret_name(name: str) -> bool:
    """Whether the name of a variable, label or option reveals that its value is a secret."""
    return _has_secret_ending(name[-_LONGEST_NAME:])


def secrets_in(text: str) -> list[str]:
    """Return the parts of a text that `redacted` would hide, such as the password in a URL."""
    start = text[:_LONGEST]
    patterns = (pattern for needed, pattern in _PATTERNS if needed in start)
    matches = (match for pattern in patterns for match in pattern.finditer(start))
    return [match[0].removeprefix(match[1]).strip("\"'") for match in matches]


def _redacted_member(key: str, value: Any) -> Any:
    if key == _ENVIRONMENT and isinstance(value, dict):
        return dict.fromkeys(value, HIDDEN)
    return redacted(value, key)


def _members_without_values(members: dict[str, Any], name: str) -> dict[str, Any]:
    if name == _ENVIRONMENT:
        return dict.fromkeys(members, HIDDEN)
    shown = {key: without_values(one, key) for key, one in members.items()}
    for key, id_key in _FILE_IDS.items():
        if isinstance(shown.get(key), str):
            shown[key] = without_digest(shown[key], str(members.get(id_key, "")))
    return shown


def _name_of(variable: str) -> str:
    name, equals, _ = variable.partition("=")
    return f"{name}={HIDDEN}" if equals else name


def _is_document(text: str, name: str) -> bool:
    return name == EXTENSION_LABEL or (name.startswith(_OURS) and "{" in text)


def _redacted_document(text: str, redact: Callable[[Any], Any]) -> str:
    try:
        return json.dumps(redact(json.loads(text)), separators=(",", ":"))
    except ValueError, RecursionError:
        return HIDDEN


def _redacted_text(text: str) -> str:
    if len(text) > _LONGEST:
        last_space = max(text.rfind(space, 0, _LONGEST) for space in " \n")
        return _redacted_text(text[: last_space + 1]) + HIDDEN  # half a word may be half a secret
    for needed, pattern in _PATTERNS:
        if needed in text:
            text = pattern.sub(rf"\g<1>{HIDDEN}", text)
    return text


def _are_words(value: Any) -> bool:
    return all(isinstance(one, str) for one in value)


def _redacted_words(words: Sequence[str]) -> list[str]:
    """Return a command without the values of revealing and short options."""
    count = sum(end <= _LONGEST for end in accumulate(len(word) + 1 for word in words))
    shown = [
        HIDDEN if _is_secret_after(before, word) else _redacted_text(word)
        for before, word in zip(("", *words), words[:count], strict=False)
    ]
    if any(word.startswith(_SHORT_OPTIONS) for word in shown):
        line = _BETWEEN.join(shown)
        shown = _SHORT.sub(rf"\g<1>{HIDDEN}", line).split(_BETWEEN)
        if len(shown) != count:
            shown = []
    return shown + [HIDDEN] * (len(words) - len(shown))


@functools.lru_cache(maxsize=_CACHED_NAMES)
def _has_secret_ending(name: str) -> bool:
    return _SECRET_NAME.fullmatch(name) is not None


def _is_secret_after(before: str, value: str) -> bool:
    """Whether a word of a command is the value of the option before it."""
    return _OPTION.fullmatch(before) is not None and not value.startswith("-")
