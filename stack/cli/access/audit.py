"""``stack audit``: shows the cluster's audit log."""

from typing import Final

import click

from stack.console.command_context import pass_client
from stack.console.option_groups import text_option
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, date_and_time, list_options
from stack.console.points_in_time import unix_time_of
from stack.engine.client import EngineClient
from stack.engine.payloads import Json

_DEFAULT_LIMIT: Final = 50
"""About one screen of entries."""

_COLUMNS = table_columns(
    "At=TIME", "Who", "Origin=FROM", "Node", "Action", "Stack", "Revision", "Changes"
)
_SHOWN_CHANGES = 3


@click.command()
@text_option("--stack NAME", "Show only changes of this stack.")
@text_option(
    "--since TIME", "Show only entries since then: an age such as 48h, a date, or a Unix time."
)
@click.option(
    "-n",
    "--limit",
    default=_DEFAULT_LIMIT,
    show_default=True,
    type=click.IntRange(min=0),
    help="Maximum number of entries; 0 for all.",
)
@list_options
@pass_client
def audit(client: EngineClient, *, stack: str, since: str, limit: int, listing: Listing) -> None:
    """Show who changed what in the cluster, newest first.

    Rejected requests of deploy tokens are included, at most one per minute. The table shows three
    changes per record, and --json up to 50. The newest 3000 records are kept.
    """
    since = unix_time_of("--since", since, client.now_s)
    found = client.audit(stack=stack, since=since, limit=limit)
    rows = found if listing.form == "json" else [_row(one) for one in found]
    if listing.form == "table":
        for row in rows:
            if row["Who"].startswith("user "):  # as in the history and on the dashboard
                row["Who"] = f"{row['Who'].removeprefix('user ')}@{row['Node']}"
    listing.show(rows, _COLUMNS)


def _row(entry: Json) -> Json:
    return {
        **entry,
        "At": date_and_time(entry["At"]),
        "Node": entry["Node"]["Hostname"] or entry["Node"]["ID"],
        "Revision": entry["Revision"] or "",
        "Changes": _changes(entry),
    }


def _changes(entry: Json) -> str:
    if entry["Refusal"]:
        return f"REFUSED: {entry['Refusal']}"
    changes = entry["Changes"]
    texts = [_change(one) for one in changes[:_SHOWN_CHANGES]]
    more = len(changes) - len(texts) + entry["LeftOut"]
    return ", ".join([*texts, f"{more} more"] if more else texts)


def _change(change: Json) -> str:
    note = f" ({change['Note']})" if change["Note"] else ""
    return f"{change['Deed']} {change['Kind']} {change['Name']}{note}"
