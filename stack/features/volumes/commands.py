"""``stack volume``: manages the named volumes of all nodes.

The API lists a volume once for each node that has it. Its ``Use`` is "data" where a service has its
data, "copy" for an old copy that a move has left behind, and "own" otherwise.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from http import HTTPStatus
from urllib.parse import quote

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.output import tables
from stack.console.output.rows import table_columns
from stack.console.stopped_services import StoppedServices
from stack.console.terminal import say
from stack.deploy.draining.front_warnings import front_warnings
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.anonymous_volumes import TARGET_LABEL, is_anonymous
from stack.engine_api.host_paths import PATH_LABEL, normal_path
from stack.engine_api.project_files import shown_path
from stack.engine_api.spare_volumes import Listed, original_name, spare_volumes
from stack.errors import NotFound, StackError, UsageError
from stack.features.backups.output import add_backups, backup_warnings, size_text, verified_text
from stack.features.volumes.aside_notes import note_asides
from stack.features.volumes.transfers import is_path, load, move, save

_COLUMNS = table_columns("Name=VOLUME NAME", "Driver", "Node", "State", "Services")
_OPTIONAL_MEMBERS = (
    "Proof",
    "Driver",
    "Size",
    "Hold",
    "CreatedAt",
    "Labels",
    "Options",
    "Content",
    "Directory",
    "AsideAt",
    "CopyOf",
)
"""A template of ``stack volume inspect`` may name these, although not every volume has them."""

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
@tables.list_options
@pass_client
def ls(client: EngineClient, *, size: bool, node: str, listing: tables.Listing) -> None:
    """List the named volumes of all nodes.

    STATE is 'data' where a service has its data, 'begins empty' where its next task makes the
    volume, 'old copy' where a volume was before it was moved, and empty for other volumes.

    BACKUPS shows where its backups are and their age, and VERIFIED its last restore test.

    The table also has the paths of bind mounts that keep a service on a node, with the driver
    'bind'. HOLDS shows the project's path or the container's directory that a volume stands for,
    and the directory of the node that it has taken over.

    SET ASIDE says when other data took a volume's place; 'stack volume rm' frees its room.
    """
    answer = client.volumes(sizes=size)
    found = [one for one in answer["Volumes"] if _is_on(one, node)]
    if listing.form in ("table", "markdown") and not listing.quiet:
        paths = (one for one in answer.get("Paths", ()) if _is_on(one, node))
        found += ({**one, "Driver": "bind", "Use": "data"} for one in paths)
    columns = {**_COLUMNS, "Size": "SIZE"} if size else _COLUMNS
    rows = [{"ID": one["Name"], **_row(one)} for one in found]
    # The following columns appear only if some volume has something to show in them.
    if any(row["Holds"] for row in rows):
        columns = {**columns, "Holds": "HOLDS"}
    if any("Proof" in one for one in found):
        columns = {**columns, "Proven": "VERIFIED"}
        for row, one in zip(rows, found, strict=True):
            row["Proven"] = verified_text(one.get("Proof"), client.now_s())
    if any("AsideAt" in one for one in found):
        columns = {**columns, "AsideAt": "SET ASIDE"}
        for row, one in zip(rows, found, strict=True):
            row["AsideAt"] = tables.age(one.get("AsideAt", ""), client.now_s())
    backups = [] if listing.quiet else answer["Copies"]
    if backups:
        columns = {**columns, "Copies": "BACKUPS"}
        blank = dict.fromkeys((*columns, "Size", "Labels", "Holds"), "")
        add_backups(rows, backups, blank, node, listing, client.now_s())
    listing.show(rows, columns)
    if not listing.quiet:
        print_warnings(backup_warnings(backups))
        print_warnings(f"node {name} does not report volumes" for name in answer["Unreported"])


def _is_on(listed: Json, node: str) -> bool:
    """Whether a volume or path is on the node with this name or ID; "" stands for any node."""
    return node in ("", listed["Node"], listed["NodeID"])


def _row(listed: Json) -> Json:
    return {
        "Name": listed["Name"],
        "Driver": listed.get("Driver", ""),
        "Node": listed["Node"],
        "State": _state(listed),
        "Services": ", ".join(listed["Services"]),
        "Size": size_text(listed.get("Size")),
        "Labels": tables.label_list(listed.get("Labels")),
        "Holds": _holds(listed),
    }


def _holds(listed: Json) -> str:
    """Return the column HOLDS: the path or directory behind a volume with a generated name."""
    labels = listed.get("Labels", {})
    if is_anonymous(listed["Name"], labels):
        return f"{labels.get(TARGET_LABEL, '')} (anonymous)"
    words = [shown_path(labels[PATH_LABEL])] if PATH_LABEL in labels else []
    if "Directory" in listed:
        words.append(f"in {listed['Directory']}")
    return " ".join(words)


def _state(listed: Json) -> str:
    """Return the column STATE: what a volume is used for, then anything unusual about it."""
    if listed.get("IsMissing"):
        return "missing"
    if listed["Use"] == "data" and "NodeState" not in listed:
        return "begins empty"
    words = {"data": "data", "copy": "old copy", "own": ""}[listed["Use"]]
    if listed.get("IsHome"):
        words = "data when scaled to 1"
    elif listed["Use"] == "data" and (listed.get("IsIdle") or not listed["Services"]):
        words = "data, unused"
    notes = [listed.get("Aside", ""), listed.get("Hold", "")]
    if listed.get("IsInDoubt"):
        notes.append("in doubt")
    if listed.get("NodeState", "ready") != "ready":
        notes.append(f"node is {listed['NodeState']}")
    return ", ".join(filter(None, (words, *notes)))


@volume.command("inspect")
@click.argument("names", nargs=-1, required=True, metavar="VOLUME...")
@tables.object_format_option
@pass_client
def inspect(client: EngineClient, names: tuple[str, ...], *, form: str) -> None:
    """Show volumes as JSON, with their sizes.

    There is one object for each node that has the volume.
    """
    found = [one for name in names for one in _find(client, name, sizes=True)]
    tables.show_objects(found, form, may_lack=_OPTIONAL_MEMBERS)


@volume.command("rm")
@click.argument("names", nargs=-1, required=True, metavar="VOLUME...")
@node_option
@yes_option
@pass_client
def rm(client: EngineClient, names: tuple[str, ...], *, node: str, yes: bool) -> None:
    """Remove volumes with their data, from all nodes or from one.

    Fails if a container uses the volume, unless its task has ended. Its old copies and its default
    backups are removed too. Other backups are kept, and so is a directory that it has taken over.

    If you pass the path of a bind mount that no service uses any more, the cluster forgets which
    node has it. The files are not deleted.
    """
    found = [one for name in names for one in _find(client, name, node=node)]
    if volumes := [one for one in found if not is_path(one["Name"])]:
        confirm(_question(volumes), yes=yes)
    remove_volumes(client, found)


@volume.command("prune")
@yes_option
@pass_client
def prune(client: EngineClient, *, yes: bool) -> None:
    """Remove old copies of moved volumes, and scratch volumes.

    An old copy is kept while the current volume is missing, being moved, or on a node that is down.
    All other volumes stay: remove them by name, with 'stack volume rm'. Without a terminal, the
    command needs --yes.
    """
    by_reason: defaultdict[str, list[Listed]] = defaultdict(list)
    volumes = client.volumes()["Volumes"]
    for one, reason in spare_volumes(volumes):
        by_reason[reason].append(one)
    found = by_reason.pop("", [])  # those for which there is no reason to keep them
    print_warnings(f"{_listed(kept)} not removed: {why}" for why, kept in by_reason.items())
    note_asides(volumes)
    if not found:
        say("nothing to remove")
        return
    confirm(_question(found), yes=yes, unnamed=[_listed(found)])
    remove_volumes(client, found, is_spare=True)


@volume.command("use")
@click.argument("name", metavar="VOLUME")
@click.argument("node", metavar="NODE")
@click.option("--stack", metavar="STACK", help="Which stack, if several mount the path.")
@yes_option
@pass_client
def use(client: EngineClient, name: str, node: str, *, stack: str | None, yes: bool) -> None:
    """Switch services to another node's volume, without copying data.

    Nothing is copied: without a volume of that name on NODE, services begin with an empty one. Use
    it when the node with the data is lost; otherwise use 'stack volume move'.

    VOLUME may be the absolute path of a bind mount. Copy its files to NODE first.
    """
    stopped = StoppedServices(client)
    if is_path(name):
        print_warnings(front_warnings(client, node, volume=normal_path(name)))
        confirm(f"Go on with the files that {node} has in {name}? Nothing is copied.", yes=yes)
        query = {"path": name, "node": node, "stack": stack}
        paths = client.request("POST", "/stackyard/paths/use", query)["Paths"]
        for path in paths:
            say(path)
        stopped.wait_for_users(paths, has_other_data=True)
        return
    if stack is not None:
        raise UsageError(f"--stack is for paths, and {name} is a volume: leave it out")
    print_warnings(front_warnings(client, node, volume=name))
    namesakes = [one for one in client.volumes()["Volumes"] if original_name(one) == name]
    if not any(node in (one["Node"], one["NodeID"]) for one in namesakes):
        confirm(f"Begin with an empty volume {name} on {node}?", yes=yes)
    client.use_volume(name, node)
    say(name)
    stopped.wait_for_users([name], has_other_data=True)


def _find(client: EngineClient, name: str, *, node: str = "", sizes: bool = False) -> list[Json]:
    """Return the volumes or paths of this name, one for each node that has one."""
    kind = "volume"
    if is_path(name):
        kind = "path"
        name = normal_path(name)
    answer = client.volumes(name, sizes=sizes)
    found = [
        one
        for one in (*answer["Volumes"], *answer.get("Paths", ()))
        if name in (one["Name"], original_name(one)) and _is_on(one, node)
    ]
    if not found:
        where = f" on {node}" if node else ""
        raise NotFound(HTTPStatus.NOT_FOUND, f"{kind} {name} not found{where}")
    return found


def _question(found: Sequence[Listed]) -> str:
    directories = ", ".join(one["Directory"] for one in found if "Directory" in one)
    if directories:
        return f"Remove {_listed(found)} with all data, except that in {directories}?"
    return f"Remove {_listed(found)} with all data?"


def _listed(found: Iterable[Listed]) -> str:
    return ", ".join(f"{one['Name']} on {one['Node']}" for one in found)


def remove_volumes(
    client: EngineClient, found: Iterable[Listed], *, is_spare: bool = False
) -> None:
    """Remove as many of the listed volumes and paths as possible, and fail if some are left."""
    errors = []
    # An old copy is found by its own name, and by that of its volume.
    for one in {(one["Name"], one["NodeID"], one.get("Stack")): one for one in found}.values():
        name = one["Name"]
        query = {"node": one["NodeID"], "spare": "1" if is_spare else None}
        try:
            if is_path(name):
                query |= {"path": name, "stack": one["Stack"]}
                client.request("DELETE", "/stackyard/paths", query)
            else:
                client.request("DELETE", f"/stackyard/volumes/{quote(name, safe='')}", query)
        except StackError as error:
            errors.append(str(error))
        else:
            say(_removed(one))
    if errors:
        raise StackError("; ".join(errors))


def _removed(listed: Listed) -> str:
    place = f"{listed['Name']} on {listed['Node']}"
    if is_path(listed["Name"]):
        return f"{place}: forgotten; the files stay"
    if "Directory" in listed:
        return f"{place}: removed; {listed['Directory']} stays as it is"
    return place
