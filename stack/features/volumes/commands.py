"""``stack volume``: manages the named volumes of all nodes."""

from __future__ import annotations

from collections.abc import Iterable

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.output.tables import (
    Listing,
    label_list,
    list_options,
    object_format_option,
    show_objects,
)
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import NotFound, StackError, UsageError
from stack.features.backups.output import add_backups, backup_warnings, size_text, verified_text
from stack.features.volumes.transfers import load, move, save

_COLUMNS = {
    "Name": "VOLUME NAME",
    "Driver": "DRIVER",
    "Node": "NODE",
    "State": "STATE",
    "Services": "SERVICES",
}

node_option = click.option("--node", default="", metavar="NODE", help="Only on this node.")


@click.group(commands=[move, save, load])
def volume() -> None:
    """Manage named volumes.

    A volume with the local driver exists on each node separately. A service with one task runs on
    the node that has its data. 'stack backup' manages the backups of volumes.
    """


@volume.command("ls")
@click.option("-s", "--size", is_flag=True, help="Show sizes, which takes a while.")
@node_option
@list_options
@pass_client
def ls(client: EngineClient, *, size: bool, node: str, listing: Listing) -> None:
    """List the named volumes of all nodes.

    STATE is 'data' where a service has its data, 'begins empty' where its next task makes the
    volume, 'old copy' where a volume was before it was moved, and empty for other volumes.
    BACKUPS shows where its backups are and their age, and VERIFIED its last restore test.
    """
    answer = client.volumes(sizes=size)
    found = [one for one in answer["Volumes"] if node in ("", one["Node"], one["NodeID"])]
    columns = {**_COLUMNS, "Size": "SIZE"} if size else _COLUMNS
    rows = [{"ID": one["Name"], **_row(one)} for one in found]
    if any("Proof" in one for one in found):
        columns = {**columns, "Proven": "VERIFIED"}
        for row, one in zip(rows, found, strict=True):
            row["Proven"] = verified_text(one.get("Proof"), client.now_s())
    backups = [] if listing.quiet else answer.get("Copies", [])
    if backups:
        columns = {**columns, "Copies": "BACKUPS"}
        blank = dict.fromkeys((*columns, "Size", "Labels"), "")
        add_backups(rows, backups, blank, node, listing, client.now_s())
    listing.show(rows, columns)
    if not listing.quiet:
        print_warnings(backup_warnings(backups))
        print_warnings(f"node {name} does not report volumes" for name in answer["Unreported"])


def _row(one: Json) -> Json:
    return {
        "Name": one["Name"],
        "Driver": one.get("Driver", ""),
        "Node": one["Node"],
        "State": _state(one),
        "Services": ", ".join(one["Services"]),
        "Size": size_text(one.get("Size")),
        "Labels": label_list(one.get("Labels")),
    }


def _state(one: Json) -> str:
    if one.get("IsMissing"):
        return "missing"
    if one["Use"] == "data" and "NodeState" not in one:
        return "begins empty"
    words = {"data": "data", "copy": "old copy", "own": ""}[one["Use"]]
    notes = [one.get("Aside", ""), one.get("Hold", "")]
    if one.get("NodeState", "ready") != "ready":
        notes.append(f"node is {one['NodeState']}")
    return ", ".join(filter(None, (words, *notes)))


@volume.command("inspect")
@click.argument("names", nargs=-1, required=True, metavar="VOLUME...")
@object_format_option
@pass_client
def inspect(client: EngineClient, names: tuple[str, ...], *, form: str) -> None:
    """Show volumes as JSON, one object for each node that has one, with their sizes."""
    found = [one for name in names for one in _find(client, name, sizes=True)]
    show_objects(
        found, form, may_lack=("Proof", "Driver", "Size", "Hold", "CreatedAt", "Labels", "Options")
    )


@volume.command("rm")
@click.argument("names", nargs=-1, required=True, metavar="VOLUME...")
@node_option
@click.option("--copies", "backups", is_flag=True, hidden=True)
@click.option("--old-copies", "stale_backups", is_flag=True, hidden=True)
@yes_option
@pass_client
def rm(
    client: EngineClient,
    names: tuple[str, ...],
    *,
    node: str,
    backups: bool,
    stale_backups: bool,
    yes: bool,
) -> None:
    """Remove volumes with their data, from all nodes or from one.

    Fails if a container has the volume, except those of tasks that have ended. Its backups stay.
    """
    if backups or stale_backups:  # the former way to write `stack backup rm`
        from stack.features.backups.commands import remove_backups

        if node:
            raise UsageError("backups are removed from all nodes: leave out --node")
        remove_backups(client, names, only_stale=stale_backups, yes=yes)
        return
    found = [one for name in names for one in _find(client, name, node=node)]
    confirm(f"Remove {_listed(found)} with all data?", yes=yes)
    _remove(client, found)


@volume.command("prune")
@click.option("-a", "--all", "everything", is_flag=True, help="Also remove unused volumes.")
@yes_option
@pass_client
def prune(client: EngineClient, *, everything: bool, yes: bool) -> None:
    """Remove the old copies of volumes that were moved.

    An old copy stays while the data itself is missing, is being moved, or its node is away, and
    with --all a volume that 'stack rollback' could need again.
    """
    volumes = client.volumes()["Volumes"]
    there = {
        one["Name"]
        for one in volumes
        if one["Use"] == "data"
        and one.get("NodeState") == "ready"
        and not (one.get("IsMissing") or one.get("Hold"))
    }
    found: list[Json] = []
    kept: list[Json] = []
    for one in volumes:
        if one["Use"] == "copy" and one["Name"] in there:
            found.append(one)
        elif everything and not (one["Services"] or one.get("Aside")):
            (kept if one.get("RestorableBy") else found).append(one)
    if kept:
        stacks = ", ".join(sorted({stack for one in kept for stack in one["RestorableBy"]}))
        needed = f"{_listed(kept)} not removed: 'stack rollback' of {stacks} would use it again"
        print_warnings([f"{needed}; 'stack volume rm' removes it"])
    if not found:
        say("nothing to remove")
        return
    confirm(f"Remove {_listed(found)} with all data?", yes=yes)
    _remove(client, found)


@volume.command("use")
@click.argument("name", metavar="VOLUME")
@click.argument("node", metavar="NODE")
@yes_option
@pass_client
def use(client: EngineClient, name: str, node: str, *, yes: bool) -> None:
    """Let services use a volume on another node, as it is there.

    Nothing is copied: without a volume of that name on NODE, services begin with an empty one. Use
    it when the node with the data is lost; otherwise use 'stack volume move'.
    """
    there = [one for one in client.volumes()["Volumes"] if one["Name"] == name]
    if not any(node in (one["Node"], one["NodeID"]) for one in there):
        confirm(f"Begin with an empty volume {name} on {node}?", yes=yes)
    client.use_volume(name, node)
    say(name)


def _find(client: EngineClient, name: str, *, node: str = "", sizes: bool = False) -> list[Json]:
    found = [
        one
        for one in client.volumes(name, sizes=sizes)["Volumes"]
        if one["Name"] == name and node in ("", one["Node"], one["NodeID"])
    ]
    if not found:
        raise NotFound(404, f"volume {name} not found{node and f' on {node}'}")
    return found


def _listed(found: Iterable[Json]) -> str:
    return ", ".join(f"{one['Name']} on {one['Node']}" for one in found)


def _remove(client: EngineClient, found: Iterable[Json]) -> None:
    """Remove as many as possible, and fail if some are left."""
    left = []
    for one in found:
        try:
            client.remove_volume(one["Name"], one["NodeID"])
        except StackError as error:
            left.append(str(error))
        else:
            say(f"{one['Name']} on {one['Node']}")
    if left:
        raise StackError("; ".join(left))
