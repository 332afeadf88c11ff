"""``stack backup``: lists, runs, verifies, restores and removes the backups of volumes.

`stack.features.backups.offsite` and `stack.features.backups.cluster` have its two subgroups.

A backup is stale if backup runs no longer update it; the API then has ``IsRenewed`` false.
"""

import math
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import click

from stack.console.command_context import if_unsupported, pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.duration_type import duration
from stack.console.option_groups import text_option
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import CAN_KEEP, LONGEST_KEEP_S, RATE_LABEL, rate_of
from stack.errors import NotFound, StackError, UsageError
from stack.features.backups.cluster import cluster
from stack.features.backups.offsite import FORMER_OPTIONS, offsite, restore_volumes, snapshot_option
from stack.features.backups.other_volume import choice_of, restore_into
from stack.features.backups.output import all_backups, backup_warnings, backups_text, show_backups

_MAX_RATE_MB_PER_S: Final = 100_000
"""More than any network carries; the limit catches a rate that was given in bytes."""

_volumes_argument = click.argument("names", nargs=-1, required=True, metavar="VOLUME...")


def _id_option(verb: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    def check(_context: click.Context, _option: click.Parameter, value: str | None) -> str:
        if value is not None and not value.isalnum():  # an empty ID must not mean all backups
            raise click.BadParameter(f"{value!r} is not an ID from 'stack backup ls'")
        return value or ""

    text = f"{verb} the backup with this ID in 'stack backup ls'."
    return click.option("--id", "backup_id", metavar="ID", callback=check, help=text)


@click.group(commands=[offsite, cluster])
def backup() -> None:
    """Back up and restore volumes and the cluster.

    A volume with 'x-stack: {backups: 1}' in its compose file is backed up to another node at
    regular intervals, and its backups are verified every night. With 'offsite: true' it is also
    backed up to a destination outside the cluster.
    """


@backup.command("ls")
@click.argument("names", nargs=-1, metavar="[VOLUME]...")
@list_options
@pass_client
def ls(client: EngineClient, names: tuple[str, ...], *, listing: Listing) -> None:
    """List the backups of volumes, on nodes and off-site.

    KEPT AS says why a node keeps a backup, and 'stack backup restore VOLUME --id ID' restores it.
    A backup is stale if backup runs no longer update it, and incomplete if it is older than data in
    an anonymous volume of its service. It is not enough if its stack would not come back after the
    loss of a node. VERIFIED is the last restore test of the volume. Of the off-site snapshots, only
    the newest is listed.
    """
    answer = client.volumes()
    listed = [one for one in answer.get("Copies", ()) if not names or one["Name"] in names]
    if unknown := sorted(set(names) - {one["Name"] for one in listed}):
        raise NotFound(
            HTTPStatus.NOT_FOUND, f"volume {unknown[0]} has no backups: see 'stack backup ls'"
        )
    show_backups(listing, {**answer, "Copies": listed}, client.now_s())
    if not listing.quiet:
        print_warnings(backup_warnings(listed))


@backup.command("run")
@_volumes_argument
@click.option(
    "--keep",
    "keep_s",
    type=duration,
    metavar="TIME",
    help="Keep the backup for this time, such as 12h or 30d; with 0 the next backup may replace "
    "it. Default: 7d.",
)
@pass_client
def run(client: EngineClient, names: tuple[str, ...], *, keep_s: float | None) -> None:
    """Back up volumes to other nodes now, and wait until done.

    The volumes need 'x-stack: {backups: N}'. 'stack backup offsite run' makes an off-site backup.

    Later backups do not replace this one for the time of --keep.
    """
    if keep_s is not None and keep_s > LONGEST_KEEP_S:
        raise UsageError(
            "--keep is at most a year (366d): to keep the data longer, use 'stack volume save'"
        )
    too_old = "this cluster cannot start a backup run by hand: upgrade stackd on the managers"
    with if_unsupported(StackError(too_old)):
        can_keep = CAN_KEEP in client.volumes()
    cannot_keep = "the managers cannot keep a backup until you upgrade stackd there"
    if keep_s and not can_keep:
        raise StackError(f"--keep: {cannot_keep}")
    query = {"keep": None if keep_s is None else str(math.ceil(keep_s))}
    for name in dict.fromkeys(names):
        path = f"/stackyard/volumes/{quote(name, safe='')}/backup"
        with if_unsupported(StackError(too_old)):
            job_id = client.request("POST", path, query)["ID"]
        follow_job(client, name, job_id)
    if keep_s is None and not can_keep:
        print_warnings([f"the next backup may replace this one, as {cannot_keep}"])


@backup.command("verify")
@click.argument("name", metavar="VOLUME")
@pass_client
def verify(client: EngineClient, name: str) -> None:
    """Run a restore test of the backups of a volume now.

    The cluster does the same every night. It reads all files of the backups. Then it starts the
    service on a clone of the newest backup, without a network, and waits until it is healthy. The
    exit code is 1 if the test fails.
    """
    follow_job(client, name, client.start_volume_job(name, "prove"))


@backup.command("restore", context_settings=FORMER_OPTIONS)
@_volumes_argument
@_id_option("Restore")
@click.option("--from", "source", default="", metavar="NODE", help="Use the backup on this node.")
@click.option("--dry-run", is_flag=True, help="Only show which backup would be used.")
@click.option("--no-backup", is_flag=True, help="With --id: do not back up the present data first.")
@click.option("--offsite", "is_offsite", is_flag=True, help="Restore from an off-site snapshot.")
@snapshot_option
@click.option("--to", "target", metavar="VOLUME", help="Fill this volume from the backup instead.")
@text_option(
    "--node NODE", "With --offsite or --to: the node to restore to, if the volume is new or lost."
)
@yes_option
@pass_client
def restore(  # noqa: PLR0913 - one for each option
    client: EngineClient,
    names: tuple[str, ...],
    *,
    backup_id: str,
    source: str,
    dry_run: bool,
    no_backup: bool,
    is_offsite: bool,
    snapshot: str,
    target: str | None,
    node: str,
    yes: bool,
) -> None:
    """Restore volumes from a backup on a node, or off-site.

    With --id, that backup replaces the data of one VOLUME, and the other volumes of its services go
    back to the same moment. Nothing changes until all data has arrived and was checked. The present
    data is backed up first; if that fails, the restore warns and goes on.

    Without an option, the newest backup replaces one VOLUME whose node is lost. Its services
    continue on the node with the backup, and their other volumes are restored with it. Data that
    was written after the backup is lost. If the old node comes back, its containers are stopped
    and its volume is set aside under another name.

    With --offsite, a snapshot replaces the data of the volumes. 'stack backup offsite snapshots'
    lists those of the first VOLUME. Nothing changes until all data has arrived. Then the services
    that use the volumes stop for a moment.

    With --to, the newest or the chosen backup of VOLUME replaces the data of another volume, which
    is created if necessary. VOLUME and its services are left alone. If the other volume exists, a
    script needs --yes.
    """
    if no_backup and (not backup_id or target is not None):
        raise UsageError("--no-backup is only for --id without --to: no other restore makes one")
    if target is not None:
        choice = choice_of(names, backup_id, source, snapshot, is_offsite=is_offsite)
        restore_into(client, choice, target, node=node, dry_run=dry_run, yes=yes)
        return
    if is_offsite:
        if source or dry_run or backup_id:
            raise UsageError(
                "--id, --from and --dry-run are for backups on nodes, not for --offsite"
            )
        restore_volumes(client, names, snapshot=snapshot, node=node, yes=yes)
        return
    if snapshot or node:
        raise UsageError("--snapshot requires --offsite, and --node requires --offsite or --to")
    name, *others = names
    if others:
        raise UsageError("name one volume: the other volumes of its services are restored with it")
    if backup_id:
        plan = _on_backup(client, "GET", name, backup_id, source, no_backup=no_backup)
    else:
        plan = client.volume_recovery(name, source)
    for sentence in plan["Consequences"]:
        say(sentence)
    if not dry_run:
        there = plan.get("Target", plan["Node"])
        confirm(f"Restore {', '.join(plan['Volumes'])} on {there}?", yes=yes)
        if backup_id:
            rest = f"{backup_id}/restore"
            job = _on_backup(client, "POST", name, rest, plan["NodeID"], no_backup=no_backup)
            job_id = job["ID"]
        else:
            job_id = client.start_volume_job(name, "recover", plan["NodeID"])
        follow_job(client, name, job_id)


def _on_backup(
    client: EngineClient,
    method: str,
    name: str,
    rest: str,
    node: str = "",
    *,
    no_backup: bool = False,
) -> Json:
    """Send a request about one backup; `rest` begins with its ID."""
    path = f"/stackyard/volumes/{quote(name, safe='')}/backups/{quote(rest)}"
    too_old = "this cluster keeps no older backups: upgrade stackd on the managers"
    query = {"node": node or None, "no_backup": 1 if no_backup else None}
    with if_unsupported(StackError(too_old)):
        return dict(client.request(method, path, query))


@backup.command("rm")
@_volumes_argument
@_id_option("Remove only")
@click.option("--stale", is_flag=True, help="Remove only the backups that are no longer updated.")
@yes_option
@pass_client
def rm(
    client: EngineClient, names: tuple[str, ...], *, backup_id: str, stale: bool, yes: bool
) -> None:
    """Remove the backups of volumes from all nodes.

    The volumes themselves and their off-site snapshots stay.
    """
    if backup_id and (stale or len(names) > 1):
        raise UsageError("--id names one backup: give one volume, and leave out --stale")
    remove_backups(client, names, only_stale=stale, yes=yes, backup_id=backup_id)


def remove_backups(
    client: EngineClient, names: Sequence[str], *, only_stale: bool, yes: bool, backup_id: str = ""
) -> None:
    """Remove as many backups of volumes as possible, and fail if some are left."""
    answer = client.volumes()
    backups_of = {copies["Name"]: all_backups(copies) for copies in answer.get("Copies", ())}
    with_data = {
        volume["Name"]
        for volume in answer["Volumes"]
        if volume.get("NodeState", "ready") == "ready" and volume["Use"] != "copy"
    }
    if backup_id:
        subject = f"backup {backup_id}"
    elif only_stale:
        subject = "stale backups"
    else:
        subject = "backups"

    descriptions = {}
    for name in names:
        chosen = [
            one for one in backups_of.get(name, ()) if one.get("ID", "").startswith(backup_id)
        ]
        if only_stale:
            chosen = [one for one in chosen if not (one["IsRenewed"] or one.get("KeptUntil"))]
        if not chosen:
            raise NotFound(HTTPStatus.NOT_FOUND, f"volume {name} has no {subject}")
        descriptions[name] = f"{name} ({backups_text({'Kept': chosen}, client.now_s())})"
        if name not in with_data and len(chosen) == len(backups_of[name]):
            print_warnings([f"no ready node has volume {name}: these backups may be its only data"])
    confirm(f"Remove the {subject} of {' and '.join(descriptions.values())}?", yes=yes)

    errors = []
    for name in descriptions:
        try:
            if backup_id:
                nodes = _on_backup(client, "DELETE", name, backup_id)["Nodes"]
            else:
                nodes = client.remove_backups(name, only_stale=only_stale)
            say(f"{subject} of {name} on {', '.join(nodes)}")
        except StackError as error:
            errors.append(str(error))
    if errors:
        raise StackError("; ".join(errors))


@backup.command("rate")
@click.argument(
    "megabytes", type=click.IntRange(1, _MAX_RATE_MB_PER_S), required=False, metavar="[MEGABYTES]"
)
@pass_client
def rate(client: EngineClient, megabytes: int | None) -> None:
    """Show or set the bandwidth limit of backups.

    It is in megabytes per second, for all backup runs of the cluster together. Each off-site upload
    that begins afterwards has the same limit on its own.
    """
    found = client.cluster()
    labels = found["Spec"].get("Labels") or {}
    if megabytes:
        labels = {**labels, RATE_LABEL: str(megabytes)}
        client.update_cluster(found["Version"]["Index"], {**found["Spec"], "Labels": labels})
    say(f"{rate_of(labels) // 1_000_000} MB/s")
