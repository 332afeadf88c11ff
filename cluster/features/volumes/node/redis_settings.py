"""Finds the passwords of a Redis in its container's settings, for `redis_saves`.

The server overwrites its own command line and environment, and tells nothing before a login. So
this module reads the command, the variables and the files that these name. It follows no script, so
its results are guesses. They all come from one container, and are shown only to that one's server.
"""

import itertools
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from cluster.model.spec_struct import Json

Login = tuple[str, ...]
"""The arguments of AUTH: a password, or a user and a password."""

MAX_LOGINS: Final = 8
"""The server notes each wrong one in its ACL LOG."""

_MAX_FILES: Final = 16  # files may include each other
_MAX_LINES: Final = 200  # of one file; the container chooses its content
_MAX_TEXT_CHARACTERS: Final = 4096  # a longer variable is a certificate or the like

_USUAL_FILES: Final = (
    "/etc/redis/redis.conf",
    "/etc/redis.conf",
    "/usr/local/etc/redis/redis.conf",
    "/redis-stack.conf",
)
"""Start scripts pass these to the server, so the container's command does not name them."""

_BEFORE_PASSWORD: Final = frozenset(("requirepass", "--requirepass", "-a", "--pass"))
_BEFORE_FILE: Final = frozenset(("include", "--include", "aclfile", "--aclfile"))
_SETTING: Final = re.compile(
    r"^[ \t]*((?:requirepass|user|include|aclfile|save)[ \t].*)", re.MULTILINE
)
_PASSWORD_VARIABLE: Final = re.compile(r"(REDIS|VALKEY|KEYDB|REDICT)\w*(PASS|PWD|AUTH)")
_VARIABLE: Final = re.compile(r"\$(?:\{(\w+)(?::?[-?][^}$]*)?\}|(\w+))")
_PRINTED_FILE: Final = re.compile(r"(?:\bcat\s+|\$\(<\s*)[\"']?([^\s\"'`);|]+)")


class RedisSettings:
    """What an inspected container says about its server."""

    def __init__(self, inspected: Json, read: Callable[[str], str]) -> None:
        """Gather the settings; `read` returns a file of the container, or "" if there is none."""
        config = inspected["Config"]
        pairs = (line.partition("=") for line in config.get("Env") or ())
        self._variables = {name: value for name, _, value in pairs}
        self._read = read
        command = [*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ())]
        check = (config.get("Healthcheck") or {}).get("Test") or []
        texts = (*command, *check, *self._variables.values())
        self._texts = [text[:_MAX_TEXT_CHARACTERS] for text in texts]
        self._lines = [command, check]
        for text in self._texts:
            words = [_expanded(word, self._variables) for word in _split(text)]
            self._lines.append(words)
            self._lines += (_split(word) for word in words if " " in word)  # as echo prints it
        self._add_files()

    @property
    def logins(self) -> list[Login]:
        """The logins that the server may accept, the most likely first."""
        passwords = itertools.chain(self._after(_BEFORE_PASSWORD), self._stored_passwords())
        logins = [*((password,) for password in passwords if password), *self._users()]
        return list(dict.fromkeys(logins))[:MAX_LOGINS]

    @property
    def has_saving_off(self) -> bool:
        """Whether ``save ""`` stands anywhere."""
        return "" in self._after(frozenset(("save", "--save")))

    def mentions(self, word: str) -> bool:
        """Whether the command or a variable has a word, also as a part of a name."""
        return any(word in text for text in (*self._texts, *self._variables))

    def _add_files(self) -> None:
        seen: set[str] = set()
        while len(seen) < _MAX_FILES:
            named = (word for line in self._lines for word in line if word.endswith(".conf"))
            paths = itertools.chain(self._after(_BEFORE_FILE), named, _USUAL_FILES)
            path = next((path for path in paths if path not in seen), None)
            if path is None:
                return
            seen.add(path)
            self._lines += map(_split, _SETTING.findall(self._read(path))[:_MAX_LINES])

    def _after(self, keys: frozenset[str]) -> Iterator[str]:
        pairs = (pair for line in self._lines for pair in itertools.pairwise(line))
        return (value for key, value in pairs if key in keys)

    def _stored_passwords(self) -> Iterator[str]:
        """Yield the passwords in variables, and in files such as secrets."""
        paths = []
        for name, value in self._variables.items():
            if not _PASSWORD_VARIABLE.match(name):
                continue
            if name.endswith("_FILE"):
                paths.append(value)
            else:
                yield value
        paths += (path for text in self._texts for path in _PRINTED_FILE.findall(text))
        for path in paths[:_MAX_FILES]:
            yield self._read(_expanded(path, self._variables))[:_MAX_TEXT_CHARACTERS].rstrip("\n")

    def _users(self) -> Iterator[Login]:
        """Yield the users of rules such as ``user admin on >secret +@all``."""
        for line in self._lines:
            user = ""
            for before, word in itertools.pairwise(line):
                if before in ("user", "--user"):
                    user = word
                elif user and word.startswith(">"):
                    yield user, word[1:]


def _split(text: str) -> Sequence[str]:
    """Return the words of a script or a setting; none if its quotes do not match."""
    words = shlex.shlex(text[:_MAX_TEXT_CHARACTERS], posix=True)
    words.whitespace_split = True
    words.commenters = ""
    try:
        return list(words)
    except ValueError:
        return []


def _expanded(word: str, variables: Mapping[str, str]) -> str:
    return _VARIABLE.sub(lambda use: variables.get(use[1] or use[2], use[0]), word)
