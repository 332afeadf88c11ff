"""Asks git which files it tracks or ignores, for `stack.project_files.disk`.

Only the index and the ignore files are read, and no program that a repository's configuration names
is run. So it is safe for root to do this in another user's checkout. Git refuses such a checkout
unless it is told where the repository is, hence ``--git-dir``.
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

_TIMEOUT_S: Final = 60
_SHA1_DIGITS: Final = 40
_FIELDS_OF_A_MATCH: Final = 4
_MODE_OF_SUBMODULES: Final = "160000"
_WITHOUT_PROGRAMS: Final = ("-c", "core.fsmonitor=", "-c", f"core.hooksPath={os.devnull}")
_WITHOUT_FETCHING: Final = {"GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": ""}


class Tracked(msgspec.Struct, frozen=True):
    """The real paths of the files that a repository tracks, and of the directories above them."""

    paths: frozenset[str] = frozenset()
    submodules: tuple[str, ...] = ()
    blobs: Mapping[str, str] = {}  # the ID of each file's content in the index

    def origin(self, place: str) -> Origin:
        """Return whether git tracks a real path, or something below it."""
        if not self.paths:
            return ""
        if place in self.paths or any(is_within(place, one) for one in self.submodules):
            return "tracked"
        return "untracked"

    def is_changed(self, place: str) -> bool:
        """Whether a file differs from the index; one that git filters on checkout always does."""
        blob = self.blobs.get(place)
        if blob is None or os.path.islink(place):  # noqa: PTH114
            return False
        algorithm = "sha1" if len(blob) == _SHA1_DIGITS else "sha256"
        with open(place, "rb") as file:  # noqa: PTH123 (pathlib is slow to import)
            header = b"blob %d\0" % os.fstat(file.fileno()).st_size
            digest = hashlib.file_digest(file, lambda: hashlib.new(algorithm, header))
        return digest.hexdigest() != blob


def repository_of(place: str) -> str:
    """Return the top of the nearest checkout at or above a real path; "" if there is none."""
    holders = (one for one in upwards(place) if os.access(posixpath.join(one, ".git"), os.F_OK))
    return next(holders, "")


def tracked_in(repository: str, project: str) -> Tracked:
    """Return what a checkout tracks.

    A repository that contains the directory `project` but tracks nothing in it counts as none.
    """
    paths: set[str] = set()
    submodules: list[str] = []
    blobs: dict[str, str] = {}
    for line in index_of(repository):
        facts, _, name = line.partition("\t")
        place = posixpath.join(repository, name)
        blobs[place] = facts.split()[1]
        if facts.startswith(_MODE_OF_SUBMODULES):
            submodules.append(place)
        for one in upwards(place):
            if one in paths:
                break
            paths.add(one)
    if is_within(project, repository) and project not in paths:
        return Tracked()
    return Tracked(frozenset(paths), tuple(submodules), blobs)


def index_of(repository: str) -> list[str]:
    """Return the lines of a checkout's index; none if git is missing or cannot read it."""
    return _ask_git(repository, "ls-files", "--stage", "-z")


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


def _ask_git(repository: str, *arguments: str, given: bytes = b"") -> list[str]:
    """Return the fields that a command prints with ``-z``; none if it fails."""
    if not repository:
        return []
    places = (f"--git-dir={posixpath.join(repository, '.git')}", f"--work-tree={repository}")
    # In a hook, git's variables name another index.
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("GIT_")}
    try:
        listed = subprocess.run(
            ["git", *places, *_WITHOUT_PROGRAMS, *arguments],
            cwd=repository,
            env=inherited | _WITHOUT_FETCHING,
            input=given,
            capture_output=True,
            timeout=_TIMEOUT_S,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return []
    return os.fsdecode(listed.stdout).split("\0")[:-1]
