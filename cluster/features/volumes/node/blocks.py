"""Describes parts of a file, such as those that an update of a mirror has changed."""

from collections.abc import Iterable

Blocks = list[tuple[int, int]]
"""Parts of a file: offset and length."""


def joined(blocks: Iterable[tuple[int, int]]) -> Blocks:
    """Return the blocks in order, with those that touch or overlap as one."""
    found: Blocks = []
    for offset, length in sorted(blocks):
        if found and offset <= sum(found[-1]):
            first, first_length = found[-1]
            found[-1] = (first, max(first_length, offset + length - first))
        else:
            found.append((offset, length))
    return found
