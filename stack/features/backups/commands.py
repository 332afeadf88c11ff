"""``stack backup``: lists, runs, verifies and removes the backups of volumes.

`stack.features.backups.offsite` and `stack.features.backups.cluster` have its two subgroups.

A backup is stale if backup runs no longer update it; the API then has ``IsRenewed`` false.
"""

import math
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.duration_type import read_lifetime
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.engine.client import EngineClient
from stack.engine_api.backup_policy import LONGEST_KEEP_S, RATE_LABEL, rate_of
from stack.errors import NotFound, StackError, UsageError
from stack.features.backups.cluster import cluster
from stack.features.backups.offsite import offsite
from stack.features.backups.options import id_option, volumes_argument
from stack.features.backups.output import all_backups, backup_warnings, backups_text, show_backups
from stack.features.backups.restore import restore

_MAX_RATE_MB_PER_S: Final = 100_000
"""More than any network carries; the limit catches a rate that was given in bytes."""


@click.group(commands=[offsite, cluster, restore])
def backup() -> None:
    """Back up and restore volumes and the cluster.

    By default, volumes are backed up to another node every five minutes and before each release,
    and to a destination outside the cluster once you have set one. 'x-stack: {backups: 0}' at a
    volume turns that off.
    """


@backup.command("ls")
@click.argument("names", nargs=-1, metavar="[VOLUME]...")
@list_options
@pass_client
def ls(client: EngineClient, names: tuple[str, ...], *, listing: Listing) -> None:
    """List the backups of volumes, on nodes and off-site.

    'stack backup restore VOLUME --id ID' restores a backup. KEPT AS says why a node keeps it, and
    VERIFIED is the last restore test of the volume.

    STATE is 'stale' if backup runs no longer update the backup, 'incomplete' if it is older than
    data in an anonymous volume of its service or lacks keys that Redis has not saved,
    and 'not enough' if its stack would not come back after the loss of a node.

    Only the newest off-site snapshot is listed. 'stack backup offsite snapshots VOLUME' lists all
    of them, with their IDs.
    """
    answer = client.volumes()
    listed = [one for one in answer["Copies"] if not names or one["Name"] in names]
    if unknown := sorted(set(names) - {one["Name"] for one in listed}):
        raise NotFound(
            HTTPStatus.NOT_FOUND, f"volume {unknown[0]} has no backups: see 'stack backup ls'"
        )
    show_backups(listing, {**answer, "Copies": listed}, client.now_s())
    if not listing.quiet:
        print_warnings(backup_warnings(listed))


@backup.command("run")
@volumes_argument
@click.option(
    "--keep",
    "keep_s",
    callback=read_lifetime,
    metavar="TIME",
    help="Keep the backup for this time, such as 12h or 30d; with 0 the next backup may replace "
    "it. Default: 7d.",
)
@pass_client
def run(client: EngineClient, names: tuple[str, ...], *, keep_s: float | None) -> None:
    """Back up volumes to other nodes now, and wait until done.

    The volumes need backups in their compose file: see 'stack backup --help'. 'stack backup offsite
    run' makes an off-site backup.

    Later backups do not replace this one for the time of --keep.
    """
    if keep_s is not None and keep_s > LONGEST_KEEP_S:
        raise UsageError(
            "--keep is at most a year (366d): to keep the data longer, use 'stack volume save'"
        )
    run_backups(client, names, keep_s=keep_s)


def run_backups(client: EngineClient, names: Sequence[str], *, keep_s: float | None) -> None:
    """Back up volumes to other nodes, and print the steps; `keep_s` is None for the default."""
    if not names:
        return
    name, *others = dict.fromkeys(names)
    query = {
        "keep": None if keep_s is None else str(math.ceil(keep_s)),
        "with": ",".join(others) or None,
    }
    job = client.request("POST", f"/stackyard/volumes/{quote(name, safe='')}/backup", query)
    follow_job(client, name, job["ID"])


@backup.command("verify")
@click.argument("name", metavar="VOLUME")
@click.option(
    "--offsite", "is_offsite", is_flag=True, help="Download and test the newest snapshot."
)
@pass_client
def verify(client: EngineClient, name: str, *, is_offsite: bool) -> None:
    """Run a restore test of the backups of a volume now.

    The cluster does the same every night, and off-site every week. It reads all files of the
    backups. Then it starts the service on a clone of the newest backup, without a network, and
    waits until it is healthy. The exit code is 1 if the test fails.
    """
    job_id = client.start_volume_job(name, "verify-offsite" if is_offsite else "prove")
    follow_job(client, name, job_id)


def _remove_one(client: EngineClient, name: str, backup_id: str) -> list[str]:
    """Remove a backup, and return the nodes that had it."""
    path = f"/stackyard/volumes/{quote(name, safe='')}/backups/{quote(backup_id)}"
    return list(client.request("DELETE", path)["Nodes"])


@backup.command("rm")
@volumes_argument
@id_option("Remove only the backup with this ID in 'stack backup ls'.")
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
    _remove_backups(client, names, only_stale=stale, yes=yes, backup_id=backup_id)


def _remove_backups(
    client: EngineClient, names: Sequence[str], *, only_stale: bool, yes: bool, backup_id: str
) -> None:
    """Remove as many backups of volumes as possible, and fail if some are left."""
    answer = client.volumes()
    backups_of = {copies["Name"]: all_backups(copies) for copies in answer["Copies"]}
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
        chosen = [one for one in backups_of.get(name, ()) if one["ID"].startswith(backup_id)]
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
                nodes = _remove_one(client, name, backup_id)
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
