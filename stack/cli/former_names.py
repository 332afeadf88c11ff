"""Names the successors of the commands and options that ``stack`` no longer has.

None of them is declared, so each fails before a command does anything. `stack.cli.root_command`
asks here about a command, and `stack.cli.suggestions` about an option that the parser has refused.
"""

from collections.abc import Sequence
from typing import Final

FORMER_NAMES: Final = {
    "ui": "dashboard",
    "entry": "proxy",
    "volume prove": "backup verify",
    "volume recover": "backup restore",
    "volume restore": "backup restore --offsite",
    "volume rate": "backup rate",
    "cluster elsewhere": "backup offsite",
    "cluster elsewhere generations": "backup offsite snapshots",
    "cluster elsewhere save": "backup offsite run",
    "cluster elsewhere rm": "backup offsite unset",
    "cluster elsewhere forget": "backup offsite delete",
    "cluster backup": "backup cluster create",
    "cluster restore": "backup cluster restore",
    "backup offsite rm": "backup offsite unset",
    "backup offsite forget": "backup offsite delete",
    "volume rm --copies": "backup rm",
    "volume rm --old-copies": "backup rm --stale",
    "volume prune --all": "volume rm",
    "volume prune -a": "volume rm",
    "backup restore --snapshot": "backup restore --id",
    "backup restore --generation": "backup restore --id",
    "backup restore --from": "backup restore --from-node",
    "backup restore --to": "backup restore --to-volume",
    "backup cluster restore --generation": "backup cluster restore --snapshot",
    "deploy --take-over": "deploy --convert-mounts",
    "up --take-over": "up --convert-mounts",
}
"""Each former command, or command with a former option, and what to write instead."""


def renaming_of(words: Sequence[str]) -> str:
    """Return a sentence about the longest former name that the words begin with; "" if none."""
    beginnings = (name for name in FORMER_NAMES if name.split() == [*words[: len(name.split())]])
    former = max(beginnings, key=len, default="")
    return f"'stack {former}' is now 'stack {FORMER_NAMES[former]}'." if former else ""
