"""Shows and removes the copies that nodes keep of volumes, and sets their rate."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import click

from stack.console.command_context import pass_client
from stack.console.confirmation import confirm
from stack.console.output.tables import age
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import RATE_LABEL, rate_of
from stack.engine_api.wording import format_size
from stack.errors import NotFound, StackError


@click.command("rate")
@click.argument("megabytes", type=click.IntRange(1, 100_000), required=False, metavar="[MEGABYTES]")
@pass_client
def rate(client: EngineClient, megabytes: int | None) -> None:
    """Show or set the megabytes per second that copies may send, in the whole cluster."""
    found = client.cluster()
    labels = found["Spec"].get("Labels") or {}
    if megabytes:
        labels = {**labels, RATE_LABEL: str(megabytes)}
        client.update_cluster(found["Version"]["Index"], {**found["Spec"], "Labels": labels})
    say(f"{rate_of(labels) // 1_000_000} MB/s")


def add_backups(
    rows: list[Json], listed: Sequence[Json], members: Sequence[str], node: str, now_s: float
) -> None:
    """Give the first row of each volume its copies; one that is gone gets a row of `members`."""
    unshown = {one["Name"]: one for one in listed}
    for row in rows:
        found = unshown.pop(row["Name"], None)
        row["Copies"] = copies_text(found, now_s) if found else ""
    for name, one in unshown.items():
        if any(node in ("", copy["Node"], copy["NodeID"]) for copy in one["Kept"]):
            row = {**dict.fromkeys(members, ""), "ID": name, "Name": name, "State": "only copies"}
            rows.append({**row, "Copies": copies_text(one, now_s)})


def copies_text(copies: Json, now_s: float) -> str:
    """Return place, age and size of each copy of a volume."""
    shown = [_shown(one, now_s) for one in copies["Kept"]]
    if (there := copies.get("Elsewhere")) and there["TakenAt"]:
        shown.append(f"elsewhere: {age(there['TakenAt'], now_s)}")
    return "; ".join(shown) or "none yet"


def copy_warnings(listed: Sequence[Json]) -> Iterator[str]:
    """Yield a sentence for each volume whose copies are not as it asks."""
    for one in listed:
        what = "the cluster" if one["Name"] == "(cluster)" else f"volume {one['Name']}"
        for part in (one, one.get("Elsewhere", {})):
            if part.get("Trouble"):
                yield f"{what} {part['Trouble']}: {part['Error']}".rstrip(": ")


def remove_copies(client: EngineClient, names: Sequence[str], *, only_old: bool, yes: bool) -> None:
    """Remove the copies of volumes, or those that are not renewed."""
    listed = {one["Name"]: one["Kept"] for one in client.volumes().get("Copies", ())}
    found = {n: [c for c in listed.get(n, ()) if not (only_old and c["IsRenewed"])] for n in names}
    for name, copies in found.items():
        if not copies:
            raise NotFound(404, f"volume {name} has no {'old ' * only_old}copies")
    shown = {name: copies_text({"Kept": kept}, client.now_s()) for name, kept in found.items()}
    which = " and ".join(f"{name} ({text})" for name, text in shown.items())
    confirm(f"Remove the copies of {which}?", yes=yes)
    left = []
    for name in found:
        try:
            say(f"copies of {name} on {', '.join(client.remove_copies(name, only_old=only_old))}")
        except StackError as error:
            left.append(str(error))
    if left:
        raise StackError("; ".join(left))


def size_text(number: int | None) -> str:
    """Return a number of bytes for people; "" if it is unknown."""
    return "" if number is None else format_size(number)


def _shown(copy: Json, now_s: float) -> str:
    notes = (
        f"{copy['Node']}: {age(copy['TakenAt'], now_s)}",
        size_text(copy["Size"]),
        "dump" * copy["IsDump"],
        "damaged" * copy["IsDamaged"],
        "old" * (not copy["IsRenewed"]),
        f"node is {copy['NodeState']}" * (copy["NodeState"] != "ready"),
    )
    return ", ".join(filter(None, notes))
