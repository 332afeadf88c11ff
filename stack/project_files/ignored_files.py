"""Keeps a deployment from deleting files only because git has not brought them to this checkout.

A laptop sends ``htpasswd``, which git ignores, and a pipeline's fresh clone lacks it. `decision`
and `deliveries` call this module with the files that running services would lose.
"""

import posixpath
from collections.abc import Collection, Iterable
from shlex import quote
from typing import Final

from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import Entry
from stack.project_files.content import is_of_desktop
from stack.project_files.layout import Layout, some
from stack.project_files.uses import Use

_LITTER: Final = (".pyc", ".swp", "~")
"""The endings of files that an editor or Python leaves behind."""


def check_removed(
    layout: Layout, use: Use, local: str, removed: Collection[str], entries: Iterable[Entry]
) -> list[str]:
    """Add an error if git ignores some of the `removed` files of a directory with these entries.

    A file may go if ``--overwrite`` covers it, or if the checkout has others that the same rule
    ignores, as after a build that names its output anew. Returns the ignored files that may go.
    """
    sent = (name for name in removed if not is_of_desktop(posixpath.basename(name)))
    wanted = [name for name in sent if not name.endswith(_LITTER)]
    if not wanted:
        return []
    present = [entry.path for entry in entries if entry.path and entry.kind != "directory"]
    rules = layout.disk.ignore_rules(local, [*wanted, *present])
    rules_with_files = {rules[name] for name in present if name in rules}
    ordered = [layout.local(path) for path in layout.choices.overwrite]
    going = []
    lacking = []
    for name in sorted(rules.keys() & wanted):
        place = posixpath.join(local, name)
        if rules[name] in rules_with_files or any(is_within(place, one) for one in ordered):
            going.append(layout.shown(place))
        else:
            lacking.append(place)
    if lacking:
        text = (
            f"the running service would lose {some(map(layout.shown, lacking))}, which git ignores"
            " and this checkout lacks"
        )
        option = f"--overwrite {quote(layout.shown(posixpath.commonpath(lacking)))}"
        instead = f"bring that here, or delete it in the cluster with `stack deploy {option}`"
        layout.say("error", use, text, instead)
    return going


def check_read_only(
    layout: Layout, use: Use, local: str, removed: Collection[str], entries: Iterable[Entry]
) -> None:
    """Do as `check_removed` for a path that is only read, and name the ignored files that go."""
    if going := check_removed(layout, use, local, removed, entries):
        layout.say("note", use, f"{some(going)}: removed, as the project no longer has that")
