"""Finds the mounts around and within a path without a look at all others, for `Layout`."""

import posixpath
from collections.abc import Iterable, Iterator

from stack.project_files.uses import Use


class UseIndex:
    """The mounts of a project's paths, by these paths."""

    def __init__(self, uses: Iterable[Use]) -> None:
        self.uses = list(uses)
        self._at: dict[str, list[int]] = {}  # positions in `uses`
        self._within: dict[str, list[int]] = {}
        for position, use in enumerate(self.uses):
            self._at.setdefault(use.local, []).append(position)
            for directory in upwards(use.local):
                self._within.setdefault(directory, []).append(position)

    def overlapping(self, local: str) -> list[Use]:
        """Return the mounts of a path, and of those above and below it, in their first order."""
        positions = set(self._within.get(local, ()))
        for directory in upwards(local):
            positions.update(self._at.get(directory, ()))
        return [self.uses[position] for position in sorted(positions)]


def upwards(path: str) -> Iterator[str]:
    """Yield a normal path and the directories above it, the innermost first."""
    yield path
    while path != posixpath.dirname(path):
        path = posixpath.dirname(path)
        yield path
