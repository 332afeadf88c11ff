"""Formats backups and restore tests for ``stack backup ls`` and ``stack volume ls``.

They are the members ``Copies`` and ``Proof`` in the response of ``GET /stackyard/volumes``.
In an entry of ``Copies``, ``Kept`` has each node's newest backup, ``Older`` the other backups on
nodes, and ``Elsewhere`` the off-site backup. ``IsRenewed`` says that backup runs still update it.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, age, date_and_time
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.engine_api.kept_reasons import reasons_text
from stack.engine_api.wording import format_size

_COLUMNS = table_columns(
    "Volume", "Location", "TakenAt=TAKEN", "Size", "State", "Verified", "ID", "KeptAs=KEPT AS"
)
_NOT_ENOUGH = "not enough"  # a stack would need more than these backups to come back
_TEST_CAVEATS = {"healthy": "", "started": " (no health check)", "checksums": " (files only)"}
"""What a restore test could not check, by how far it got."""

_WORDS = {word: word for word in ("backups", "off-site", "stale")}
_WORDS_FOR_PROGRAMS = {"backups": "copies", "off-site": "elsewhere", "stale": "old"}
"""Programs read the JSON and the templates of ``stack volume ls``, so these keep their words."""


def show_backups(listing: Listing, answer: Json, now_s: float) -> None:
    """Print a row for each backup, and one for each volume that has none yet."""
    tests = {volume["Name"]: volume["Proof"] for volume in answer["Volumes"] if "Proof" in volume}
    rows = []
    for backups in answer["Copies"]:
        test = tests.get(backups["Name"]) if backups.get("IsVerified", True) else None
        entries = _entries(backups, verified_text(test, now_s), now_s)
        if listing.quiet:  # it prints each volume's name once
            entries = entries[:1]
        rows += [_row(backups["Name"], entry, listing.form, now_s) for entry in entries]
    listing.show(rows, _COLUMNS, "Volume")


class _Entry(NamedTuple):
    """One backup of a volume, or the lack of any."""

    location: str  # a node, or "off-site"
    backup: Json  # as the API lists it; empty if there is none yet
    state: str
    verified: str = ""


def _entries(backups: Json, verified: str, now_s: float) -> list[_Entry]:
    """Return the backups of a volume on nodes, then the off-site one.

    `verified` is the result of the restore test. It applies to the backups that are still updated,
    or to the newest one of each node if all are stale.
    """
    is_enough = backups.get("IsEnough", True)
    tested = [backup for backup in backups["Kept"] if backup["IsRenewed"]] or backups["Kept"]
    entries = [
        _Entry(
            location=backup["Node"],
            backup=backup,
            state=_state(backup, is_enough=is_enough),
            verified=verified if backup in tested else "",
        )
        for backup in all_backups(backups)
    ]
    if backups["Wanted"] and not entries:
        entries.append(_Entry(location="", backup={}, state="none yet"))
    if offsite := backups.get("Elsewhere"):
        state = _offsite_state(offsite, is_enough=is_enough)
        entries.append(
            _Entry(
                location="off-site",
                backup=offsite,
                state=state,
                verified=_offsite_test(offsite, now_s),
            )
        )
    return entries


def _offsite_test(offsite: Json, now_s: float) -> str:
    if "TestedAt" not in offsite:
        return ""
    when = age(offsite["TestedAt"], now_s)
    return when if offsite["HasPassed"] else f"FAILED {when}"


def _offsite_state(offsite: Json, *, is_enough: bool) -> str:
    if offsite["Error"]:
        return "failing"
    if not offsite["TakenAt"]:
        return "none yet"
    return "ok" if is_enough else _NOT_ENOUGH


def _row(volume: str, entry: _Entry, form: str, now_s: float) -> Json:
    """Return the row of a backup; in JSON, its time and size stay as the API gives them."""
    taken_at = entry.backup.get("TakenAt", "")
    size = entry.backup.get("Size")
    if form != "json":
        taken_at = age(taken_at, now_s)
        size = size_text(size)
    return {
        "Volume": volume,
        "Location": entry.location,
        "TakenAt": taken_at,
        "Size": size,
        "State": entry.state,
        "Verified": entry.verified,
        "ID": entry.backup.get("ID", "")[:ID_CHARACTERS],
        "KeptAs": reasons_text(entry.backup.get("KeptAs", ())),
    }


def all_backups(backups: Json) -> list[Json]:
    """Return the backups of a volume on nodes, the newest first."""
    found = (*backups["Kept"], *backups.get("Older", ()))
    return sorted(found, key=lambda backup: date_and_time(backup["TakenAt"]), reverse=True)


def add_backups(
    rows: list[Json], listed: Sequence[Json], blank: Json, node: str, listing: Listing, now_s: float
) -> None:
    """Add the backups of each volume to its first row in `rows`, which is changed in place.

    For a volume that is gone but has backups, a copy of the `blank` row is appended.
    """
    words = _WORDS if listing.form in ("table", "markdown") else _WORDS_FOR_PROGRAMS
    unshown = {backups["Name"]: backups for backups in listed}
    for row in rows:
        found = unshown.pop(row["Name"], None)
        row["Copies"] = backups_text(found, now_s, words) if found else ""
    for name, backups in unshown.items():
        if any(node in ("", kept["Node"], kept["NodeID"]) for kept in backups["Kept"]):
            row = {**blank, "ID": name, "Name": name, "State": f"only {words['backups']}"}
            rows.append({**row, "Copies": backups_text(backups, now_s, words)})


def backups_text(backups: Json, now_s: float, words: Json = _WORDS) -> str:
    """Return the location, age and size of each backup of a volume."""
    shown = []
    for one in backups["Kept"]:
        facts = (age(one["TakenAt"], now_s), size_text(one["Size"]), *_notes(one, words))
        shown.append(f"{one['Node']}: {', '.join(filter(None, facts))}")
    older = backups.get("Older")
    if older and words is _WORDS:  # the text that programs read does not mention them
        shown.append(f"{len(older)} older")
    offsite = backups.get("Elsewhere")
    if offsite and offsite["TakenAt"]:
        shown.append(f"{words['off-site']}: {age(offsite['TakenAt'], now_s)}")
    return "; ".join(shown) or "none yet"


def verified_text(test: Json | None, now_s: float) -> str:
    """Return when a restore test last passed, and whether one has failed since."""
    if test is None:
        return ""
    worked = ""
    if "WorkedAt" in test:
        worked = age(test["WorkedAt"], now_s) + _TEST_CAVEATS[test["Reached"]]
    if test["Error"]:
        return f"FAILED {age(test['At'], now_s)}; worked {worked or 'never'}"
    return worked


def backup_warnings(listed: Sequence[Json]) -> Iterator[str]:
    """Yield a sentence for each volume whose backups are missing, too old or failing."""
    for backups in listed:
        subject = "the cluster" if backups["Name"] == "(cluster)" else f"volume {backups['Name']}"
        for part in (backups, backups.get("Elsewhere", {})):
            if part.get("Trouble"):
                yield f"{subject} {part['Trouble']}: {part['Error']}".rstrip(": ")


def size_text(number: int | None) -> str:
    """Return a number of bytes for people; "" if it is unknown."""
    return "" if number is None else format_size(number)


def _state(backup: Json, *, is_enough: bool) -> str:
    notes = _notes(backup, _WORDS)
    if backup["IsRenewed"] and not is_enough:
        notes.append(_NOT_ENOUGH)
    return ", ".join(notes) or "ok"


def _notes(backup: Json, words: Json) -> list[str]:
    applies = {
        "dump": backup["IsDump"],
        "damaged": backup["IsDamaged"],
        "incomplete": not backup.get("IsComplete", True),
        "same node": backup.get("IsOnOwnNode", False) and words is _WORDS,
        words["stale"]: not backup["IsRenewed"],
        f"node is {backup['NodeState']}": backup["NodeState"] != "ready",
    }
    return [note for note, is_true in applies.items() if is_true]
