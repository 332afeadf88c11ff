"""``stack backup restore``: asks the managers for a plan, shows it, and has it carried out.

The options only choose the request. Everything after that is the same for all kinds of restore.
"""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple
from urllib.parse import quote

import click

from stack.console.command_context import pass_client
from stack.console.confirmation import can_ask, confirm, yes_option
from stack.console.option_groups import option_group, text_option
from stack.console.stopped_services import StoppedServices
from stack.console.terminal import say
from stack.console.volume_jobs import data_job, print_steps
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.wording import name_some
from stack.errors import UsageError
from stack.features.backups.offsite import slow_request
from stack.features.backups.options import id_option, volumes_argument
from stack.features.backups.output import all_backups
from stack.help_layout import RemedyOption, SectionedCommand

_VOLUME_NAME: Final = re.compile(r"\w[\w.-]*")
"""Other names, such as "..", could change the path of the request."""

_SNAPSHOT_ID: Final = re.compile(r"[0-9a-f]{8}|[0-9a-f]{64}")
"""The short and the full ID of a snapshot. Backups on nodes are listed with 12 characters."""

_MAX_NAMED: Final = 3  # volumes at the start of each line of progress

_OFFSITE_PATH: Final = "/stackyard/elsewhere/restore"


class _Choice(NamedTuple):
    """The options that say what is restored from where."""

    is_stack: bool
    backup_id: str
    keeper: str
    is_offsite: bool
    is_undo: bool
    target: str | None
    node: str
    allow_damaged: bool
    no_backup: bool


class _Request(NamedTuple):
    """Where to GET the plan of a restore, and where to POST it."""

    plan_path: str
    begin_path: str
    query: Json


_choice_options = option_group(
    "choice",
    _Choice,
    click.option(
        "--stack",
        "is_stack",
        is_flag=True,
        help="The argument is a stack: restore all its volumes.",
    ),
    id_option(
        "Restore the backup with this ID in 'stack backup ls', or the snapshot with this ID in "
        "'stack backup offsite snapshots VOLUME'."
    ),
    text_option("--from-node NODE", "Use the backup on this node.", "keeper"),
    click.option(
        "--offsite",
        "is_offsite",
        is_flag=True,
        help="Restore from an off-site snapshot; without --id, from the newest.",
    ),
    click.option(
        "--undo", "is_undo", is_flag=True, help="Bring back the data that a restore replaced."
    ),
    click.option(
        "--to-volume",
        "target",
        metavar="VOLUME",
        help="Fill this volume from the backup instead.",
    ),
    text_option(
        "--node NODE",
        "With --offsite or --to-volume: the node to restore to, if the volume is new or lost.",
    ),
    click.option(
        "--allow-damaged",
        cls=RemedyOption,
        is_flag=True,
        help="Restore a damaged backup, and name its bad files.",
    ),
    click.option(
        "--no-backup", is_flag=True, help="Delete the present data instead of setting it aside."
    ),
)


_EXAMPLES: Final = """\b
Examples:
  stack backup restore shop_data --id ID   go back to an earlier backup
  stack backup restore --stack shop        all volumes, from the last backup
  stack backup restore shop_data --undo    take a restore back
  stack backup restore shop_data           after the loss of its node
"""


@click.command(
    "restore",
    cls=SectionedCommand,
    sections={
        "Options": "--id --stack --offsite --undo --dry-run --yes",
        "Source and target": "--from-node --to-volume --node",
    },
    epilog=_EXAMPLES,
)
@volumes_argument
@_choice_options
@click.option("--dry-run", is_flag=True, help="Only say what would be restored, and what is lost.")
@yes_option
@pass_client
def restore(
    client: EngineClient, names: tuple[str, ...], *, choice: _Choice, dry_run: bool, yes: bool
) -> None:
    """Restore volumes or a stack from backups on nodes, or off-site.

    Nothing changes until all data has arrived and was checked. Then the services stop for a moment,
    and all volumes get their data, or none. The present data is set aside for three days, and the
    command prints how --undo brings it back. Until the data is replaced, Ctrl-C cancels.

    A backup on a node takes the other volumes of the same services back to the same moment;
    without a terminal, that needs --yes. Off-site snapshots replace the data of the named volumes.
    With --stack, all volumes of a stack go back to the same backup run: the last one, or that of
    --id.

    Without an option, the newest backup replaces volumes whose node is lost, and the others stay as
    they are; 'stack status' prints this command. Their services continue on the node with the
    backup. If no node can give it, an older or off-site one is used. If the old node comes back,
    its containers are stopped and its volumes are set aside.

    With --to-volume, the newest or the chosen backup of VOLUME replaces the data of another volume,
    which is created if necessary. VOLUME and its services are left alone. If the other volume
    exists, a script needs --yes.
    """
    if not choice.is_offsite and _is_id_of_snapshot(client, choice.backup_id):
        choice = choice._replace(is_offsite=True)
    _check(names, choice)
    request = _request_for(names, choice)
    query = {name: value or None for name, value in request.query.items()}
    query |= {name: 1 for name in ("no_backup", "allow_damaged") if getattr(choice, name)}
    plan = slow_request(client, "GET", request.plan_path, query)
    for sentence in plan["Consequences"]:
        say(sentence)
    if dry_run:
        return
    query |= _confirmed(plan, names, choice, yes=yes)

    def begin() -> str:
        return str(slow_request(client, "POST", request.begin_path, query)["ID"])

    subject = choice.target or name_some(names, _MAX_NAMED)
    stopped = StoppedServices(client)
    with data_job(client, subject, begin) as job_id:
        print_steps(client, subject, job_id)
        stopped.wait_for_users(plan["Volumes"], has_other_data=True)


def _is_id_of_snapshot(client: EngineClient, backup_id: str) -> bool:
    """Whether --id names an off-site snapshot although --offsite is missing.

    A backup on a node with such an ID wins.
    """
    if not _SNAPSHOT_ID.fullmatch(backup_id):
        return False
    return not any(
        backup["ID"].startswith(backup_id)
        for backups in client.volumes()["Copies"]
        for backup in all_backups(backups)
    )


def _check(names: Sequence[str], choice: _Choice) -> None:
    """Refuse options that do not go together."""
    has_target = choice.target is not None
    has_source = any((choice.backup_id, choice.keeper, choice.is_offsite, choice.allow_damaged))
    if choice.is_undo and (has_source or has_target or choice.is_stack):
        raise UsageError("--undo takes the data that was set aside: name only that volume")
    if choice.is_offsite and (choice.keeper or choice.allow_damaged):
        raise UsageError(
            "--allow-damaged and --from-node are for backups on nodes, not for off-site snapshots"
        )
    if choice.node and not (choice.is_offsite or has_target):
        raise UsageError("--node requires --offsite or --to-volume")
    if choice.is_stack and (has_target or choice.keeper or len(names) > 1):
        raise UsageError(
            "--stack takes the name of one stack, and neither --to-volume nor --from-node"
        )
    if len(names) > 1 and has_target:
        raise UsageError("--to-volume takes the backup of one volume: name one VOLUME")
    is_backup_on_node = bool(choice.backup_id) and not choice.is_offsite
    if len(names) > 1 and (is_backup_on_node or choice.is_undo):
        raise UsageError("name one volume: the other volumes of its services are restored with it")
    if choice.target is not None and not _VOLUME_NAME.fullmatch(choice.target):
        raise UsageError(
            f"--to-volume {choice.target!r} is not the name of a volume: see 'stack volume ls'"
        )


def _request_for(names: Sequence[str], choice: _Choice) -> _Request:
    subject = quote(",".join(names), safe="")
    volume = f"/stackyard/volumes/{subject}"
    source = {
        "id": choice.backup_id,
        "from": choice.keeper,
        "offsite": int(choice.is_offsite),
        "node": choice.node,
    }
    if choice.is_undo:
        return _Request(f"{volume}/undo", f"{volume}/undo", {})
    if choice.is_stack:
        path = f"/stackyard/stack-restores/{subject}"
        return _Request(path, path, source)
    if choice.target is not None:
        path = f"{volume}/restore-to/{quote(choice.target, safe='')}"
        return _Request(path, path, source)
    if choice.is_offsite:
        query = {"volumes": ",".join(names), "generation": choice.backup_id, "node": choice.node}
        return _Request(_OFFSITE_PATH, _OFFSITE_PATH, query)
    keeper = {"node": choice.keeper}
    if choice.backup_id:
        path = f"{volume}/backups/{quote(choice.backup_id)}"
        return _Request(path, f"{path}/restore", keeper)
    return _Request(f"{volume}/recovery", f"{volume}/recover", {**keeper, "any_source": 1})


def _confirmed(plan: Json, names: Sequence[str], choice: _Choice, *, yes: bool) -> Json:
    """Ask a person at a terminal, and return the parameters that say what was agreed to.

    A script must pass `yes` to replace another volume that exists, because two swapped names would
    overwrite production.
    """
    volumes = ", ".join(plan["Volumes"])
    if choice.target is not None:
        if plan["ReplacesData"]:
            confirm(f"Replace all data in volume {volumes}?", yes=yes)
        return {"replace": 1} if yes or (plan["ReplacesData"] and can_ask()) else {}
    unnamed = [f"the present data of {name}" for name in _further_volumes(plan, names, choice)]
    if passed_over := plan.get("PassedOver"):
        unnamed.append(f"the writes that only a newer backup of {', '.join(passed_over)} has")
    confirm(f"Restore {volumes} on {plan['Target']}?", yes=yes, unnamed=unnamed)
    # While a person thinks, a newer backup may be made of data that is already damaged.
    return {"choice": plan["Choice"]} if can_ask() and not yes else {}


def _further_volumes(plan: Json, names: Sequence[str], choice: _Choice) -> list[str]:
    """Return the volumes whose data a restore replaces although the command does not name them."""
    if choice.is_stack or len(plan["Volumes"]) == 1:  # --undo may name a volume by its aside
        return []
    if not plan["ReplacesData"]:
        return []
    return [name for name in plan["Volumes"] if name not in names]
