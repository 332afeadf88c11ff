"""Asks git which files it tracks or ignores, for `stack.project_files.disk`.

Only the index, its files' contents, and the files with ignore rules and attributes are read. No
program that a repository's configuration names is run. So it is safe for root to do this in another
user's checkout. Git refuses such a checkout unless it is told where the repository is, hence
``--git-dir``.
"""

import hashlib
import os
import posixpath
import subprocess
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import Origin
from stack.project_files.use_index import upwards

LIST_INDEX: Final = ("ls-files", "--stage", "-z")
WITHOUT_FETCHING: Final = {"GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": ""}

_TIMEOUT_S: Final = 60
_FIELDS_OF_A_MATCH: Final = 4
_CONVERTING: Final = ("filter", "ident", "eol", "working-tree-encoding")
"""The attributes by which a checkout gives a file another content than the index has."""

_NOT_CONVERTING: Final = frozenset({"unspecified", "unset", "lf"})
_FIELDS_OF_AN_ATTRIBUTE: Final = 3
_MODE_OF_SUBMODULES: Final = "160000"
_WITHOUT_PROGRAMS: Final = ("-c", "core.fsmonitor=", "-c", f"core.hooksPath={os.devnull}")


class Tracked(msgspec.Struct, frozen=True):
    """The real paths of the files that a repository tracks, and of the directories above them."""

    paths: frozenset[str] = frozenset()
    submodules: tuple[str, ...] = ()
    blobs: Mapping[str, str] = {}  # the ID of each file's content in the index
    repository: str = ""

    def origin(self, place: str) -> Origin:
        """Return whether git tracks a real path, or something below it."""
        if not self.paths:
            return ""
        if place in self.paths or any(is_within(place, one) for one in self.submodules):
            return "tracked"
        return "untracked"

    def has_link(self, place: str, target: str) -> bool:
        """Whether the index has a link with this target at a real path."""
        content = os.fsencode(target)
        blob = b"blob %d\0%s" % (len(content), content)
        ids = (hashlib.new(algorithm, blob).hexdigest() for algorithm in ("sha1", "sha256"))
        return self.blobs.get(place, "") in ids

    def committed(self, place: str, max_bytes: int) -> bytes | None:
        """Return what a fresh checkout has in a tracked file.

        Returns None if that is too large, if git cannot tell, or if it would take a filter to know.
        """
        fields = _ask_git(self.repository, "check-attr", "-z", *_CONVERTING, "--", place)
        values = fields[_FIELDS_OF_AN_ATTRIBUTE - 1 :: _FIELDS_OF_AN_ATTRIBUTE]
        if not values or not _NOT_CONVERTING.issuperset(values):
            return None
        size = _output_of_git(self.repository, "cat-file", "-s", self.blobs[place])
        if size is None or int(size) > max_bytes:
            return None
        return _output_of_git(self.repository, "cat-file", "blob", self.blobs[place])


def tracked_in(repository: str, project: str, index: Iterable[str]) -> Tracked:
    """Return what a checkout tracks, from the lines of its `index`.

    A repository that contains the directory `project` but tracks nothing in it counts as none.
    """
    submodules: list[str] = []
    blobs: dict[str, str] = {}
    inside = posixpath.join(repository, "")
    for line in index:
        facts, _, name = line.partition("\t")
        place = inside + name
        blobs[place] = facts.split()[1]
        if facts.startswith(_MODE_OF_SUBMODULES):
            submodules.append(place)
    paths = set(blobs)
    for directory in {place.rpartition("/")[0] or "/" for place in blobs}:
        paths.update(upwards(directory))
    if is_within(project, repository) and project not in paths:
        return Tracked()
    return Tracked(frozenset(paths), tuple(submodules), blobs, repository)


def index_of(repository: str) -> list[str]:
    """Return the lines of a checkout's index; none if git is missing or cannot read it."""
    return _ask_git(repository, *LIST_INDEX)


def ignore_rules(repository: str, places: Iterable[str]) -> dict[str, str]:
    """Return the rule by which a checkout ignores each of some real paths, which may be missing."""
    listed = b"".join(os.fsencode(place) + b"\0" for place in places)
    fields = _ask_git(repository, "check-ignore", "--verbose", "--stdin", "-z", given=listed)
    rules = {}
    for start in range(0, len(fields), _FIELDS_OF_A_MATCH):
        file, line, pattern, place = fields[start : start + _FIELDS_OF_A_MATCH]
        if not pattern.startswith("!"):
            rules[place] = f"{file}:{line}"
    return rules


def ignored_at(repository: str, place: str) -> list[str]:
    """Return the real paths that a checkout ignores at or below one; a directory stands for all."""
    options = ("-z", "--others", "--ignored", "--exclude-standard", "--directory")
    listed = _ask_git(repository, "--literal-pathspecs", "ls-files", *options, "--", place)
    return [posixpath.join(repository, name.removesuffix("/")) for name in listed]


def git_command(repository: str) -> list[str]:
    """Return the words that run git in a checkout; it also needs `WITHOUT_FETCHING`."""
    places = (f"--git-dir={posixpath.join(repository, '.git')}", f"--work-tree={repository}")
    return ["git", "-C", repository, *places, *_WITHOUT_PROGRAMS]


def _ask_git(repository: str, *arguments: str, given: bytes = b"") -> list[str]:
    """Return the fields that a command prints with ``-z``; none if it fails."""
    output = _output_of_git(repository, *arguments, given=given)
    return os.fsdecode(output or b"").split("\0")[:-1]


def _output_of_git(repository: str, *arguments: str, given: bytes = b"") -> bytes | None:
    """Return what a command prints; None if it fails."""
    if not repository:
        return None
    # In a hook, git's variables name another index.
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("GIT_")}
    try:
        listed = subprocess.run(
            [*git_command(repository), *arguments],
            env=inherited | WITHOUT_FETCHING,
            input=given,
            capture_output=True,
            timeout=_TIMEOUT_S,
            check=True,
        )
    except OSError, subprocess.SubprocessError:
        return None
    return listed.stdout
