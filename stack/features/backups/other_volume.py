"""``stack backup restore --to``: fills a volume from the backup of another one."""

import re
from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import quote

from stack.console.command_context import if_unsupported
from stack.console.confirmation import can_ask, confirm
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import StackError, UsageError
from stack.features.backups.offsite import slow_request

_VOLUME_NAME = re.compile(r"\w[\w.-]*")
"""Other names, such as "..", could change the path of the request."""

_TOO_OLD = (
    "this cluster cannot restore a backup into another volume, and nothing was changed: upgrade"
    " stackd on the managers"
)


class Choice(NamedTuple):
    """Which backup of a volume a user wants; empty members leave the choice to the cluster."""

    volume: str
    backup_id: str  # of a snapshot if it `is_offsite`
    keeper: str
    is_offsite: bool


def choice_of(
    names: Sequence[str], backup_id: str, keeper: str, snapshot: str, *, is_offsite: bool
) -> Choice:
    """Return the backup that the arguments of the command name.

    Raises:
        UsageError: they do not go together.
    """
    if len(names) > 1:
        raise UsageError("--to takes the backup of one volume: name one VOLUME")
    if is_offsite and (backup_id or keeper):
        raise UsageError("--id and --from are for backups on nodes, not for --offsite")
    if snapshot and not is_offsite:
        raise UsageError("--snapshot requires --offsite")
    return Choice(names[0], backup_id or snapshot, keeper, is_offsite)


def restore_into(
    client: EngineClient, choice: Choice, target: str, *, node: str, dry_run: bool, yes: bool
) -> None:
    """Say what the restore means, and carry it out unless it is a dry run.

    A script must pass `yes` to replace a volume that exists, because two swapped names would
    overwrite production.
    """
    if not _VOLUME_NAME.fullmatch(target):
        raise UsageError(f"--to {target!r} is not the name of a volume: see 'stack volume ls'")
    path = f"/stackyard/volumes/{quote(choice.volume, safe='')}/restore-to/{quote(target, safe='')}"
    query: Json = {
        "id": choice.backup_id or None,
        "from": choice.keeper or None,
        "offsite": 1 if choice.is_offsite else None,
        "node": node or None,
    }
    with if_unsupported(StackError(_TOO_OLD)):
        plan = slow_request(client, "GET", path, query)
        for sentence in plan["Consequences"]:
            say(sentence)
        if dry_run:
            return
        if plan["ReplacesData"]:
            confirm(f"Replace all data in volume {', '.join(plan['Volumes'])}?", yes=yes)
        if yes or (plan["ReplacesData"] and can_ask()):
            query["replace"] = 1
        job_id = slow_request(client, "POST", path, query)["ID"]
    follow_job(client, target, job_id)
