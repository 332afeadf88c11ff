"""Defines the answer to a client that asks how a deployment would change the files in a volume.

The volume's node computes it with the rule by which it delivers the project's files
(`cluster.executor.fills.fill_rules`).
"""

from typing import Final

import msgspec

from stack.engine_api.path_records import Content

MOST_NAMED: Final = 1000
"""A list of a comparison is cut off after so many paths."""

COMPARE_TIMEOUT_S: Final = 300.0
"""How long a manager waits for the node, which hashes the whole volume once after its start."""

DIGEST_BYTES: Final = 8
"""A node records and compares only so much of the SHA-256 of a file."""


class Comparison(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", omit_defaults=True):
    """What delivering the project's files would do; paths are relative to the volume's top.

    Attributes:
        content: what the volume has now.
        changed: the files that would be new or different for the containers, also by their mode.
        removed: the files that would be removed, because the project no longer has them.
        kept: the files that the project no longer has, but that would stay as the containers'.
        withheld: the project's changes that would not arrive, because containers have written.
        never_sent: those of `withheld` that the volume has, but never got as tracked files.
        untracked: the new or changed files that would not arrive, as git does not track them.
        in_the_way: some of the files of containers that are the reason for `withheld`.
        overwritten: what containers have written, and the user's option would replace or remove.
        place: identifies the volume's present directory, so that an `Overwrite` applies only to the
            data that was compared.
    """

    content: Content = ""
    changed: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()
    withheld: tuple[str, ...] = ()
    never_sent: tuple[str, ...] = ()
    untracked: tuple[str, ...] = ()
    in_the_way: tuple[str, ...] = ()
    overwritten: tuple[str, ...] = ()
    place: str = ""
