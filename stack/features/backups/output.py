"""Formats backups and restore tests for ``stack backup ls`` and ``stack volume ls``.

They are the members ``Copies`` and ``Proof`` in the response of ``GET /stackyard/volumes``.
"""

from collections.abc import Iterator, Sequence

from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, age
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.engine_api.wording import format_size

_COLUMNS = table_columns(
    "Volume", "Location", "TakenAt=TAKEN", "Size", "State", "Verified", "ID", "KeptAs=KEPT AS"
)
_NOT_ENOUGH = "not enough"  # its stack needs more than its backups to come back
_LIMITS = {"healthy": "", "started": " (no health check)", "checksums": " (files only)"}
_WORDS = {word: word for word in ("backups", "off-site", "stale")}
_WORDS_IN_DATA = {"backups": "copies", "off-site": "elsewhere", "stale": "old"}
"""Programs read the JSON and the templates of ``stack volume ls``, so these keep their words."""


def show_backups(listing: Listing, answer: Json, now_s: float) -> None:
    """Print a row for each backup, and one for each volume that has none yet."""
    tests = {one["Name"]: one["Proof"] for one in answer["Volumes"] if "Proof" in one}
    rows = []
    for one in answer.get("Copies", ()):
        test = tests.get(one["Name"]) if one.get("IsVerified", True) else None
        verified = verified_text(test, now_s)
        is_enough = one.get("IsEnough", True)
        tested = [kept for kept in one["Kept"] if kept["IsRenewed"]] or one["Kept"]
        found = [
            (k["Node"], k, _state(k, is_enough=is_enough), verified if k in tested else "")
            for k in all_backups(one)
        ]
        if one["Wanted"] and not found:
            found.append(("", {}, "none yet", ""))
        if there := one.get("Elsewhere"):
            good = "ok" if is_enough else _NOT_ENOUGH
            state = "failing" if there["Error"] else good if there["TakenAt"] else "none yet"
            found.append(("off-site", there, state, ""))
        for location, backup, state, result in found[:1] if listing.quiet else found:
            taken_at = backup.get("TakenAt", "")
            size = backup.get("Size")
            if listing.form != "json":
                taken_at = taken_at and age(taken_at, now_s)
                size = size_text(size)
            backup_id = backup.get("ID", "")[:ID_CHARACTERS]
            why = backup.get("KeptAs", ())
            cells = (
                one["Name"],
                location,
                taken_at,
                size,
                state,
                result,
                backup_id,
                ", ".join(why),
            )
            rows.append(dict(zip(_COLUMNS, cells, strict=True)))
    listing.show(rows, _COLUMNS, "Volume")


def all_backups(backups: Json) -> list[Json]:
    """Return the backups of a volume on nodes, the newest first."""
    found = (*backups["Kept"], *backups.get("Older", ()))
    return sorted(found, key=lambda one: one["TakenAt"][:19], reverse=True)


def add_backups(
    rows: list[Json], listed: Sequence[Json], blank: Json, node: str, listing: Listing, now_s: float
) -> None:
    """Give the first row of each volume its backups; a volume that is gone gets a `blank` row."""
    words = _WORDS if listing.form in ("table", "markdown") else _WORDS_IN_DATA
    unshown = {one["Name"]: one for one in listed}
    for row in rows:
        found = unshown.pop(row["Name"], None)
        row["Copies"] = backups_text(found, now_s, words) if found else ""
    for name, one in unshown.items():
        if any(node in ("", kept["Node"], kept["NodeID"]) for kept in one["Kept"]):
            row = {**blank, "ID": name, "Name": name, "State": f"only {words['backups']}"}
            rows.append({**row, "Copies": backups_text(one, now_s, words)})


def backups_text(backups: Json, now_s: float, words: Json = _WORDS) -> str:
    """Return the location, age and size of each backup of a volume."""
    shown = []
    for one in backups["Kept"]:
        facts = (age(one["TakenAt"], now_s), size_text(one["Size"]), *_notes(one, words))
        shown.append(f"{one['Node']}: {', '.join(filter(None, facts))}")
    if words is _WORDS and (older := backups.get("Older")):
        shown.append(f"{len(older)} older")
    if (there := backups.get("Elsewhere")) and there["TakenAt"]:
        shown.append(f"{words['off-site']}: {age(there['TakenAt'], now_s)}")
    return "; ".join(shown) or "none yet"


def verified_text(test: Json | None, now_s: float) -> str:
    """Return when a restore test last passed, and whether one has failed since."""
    if test is None:
        return ""
    worked = "WorkedAt" in test and age(test["WorkedAt"], now_s) + _LIMITS[test["Reached"]]
    if test["Error"]:
        return f"FAILED {age(test['At'], now_s)}; worked {worked or 'never'}"
    return str(worked)


def backup_warnings(listed: Sequence[Json]) -> Iterator[str]:
    """Yield a sentence for each volume whose backups are missing, too old or failing."""
    for one in listed:
        what = "the cluster" if one["Name"] == "(cluster)" else f"volume {one['Name']}"
        for part in (one, one.get("Elsewhere", {})):
            if part.get("Trouble"):
                yield f"{what} {part['Trouble']}: {part['Error']}".rstrip(": ")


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
        words["stale"]: not backup["IsRenewed"],
        f"node is {backup['NodeState']}": backup["NodeState"] != "ready",
    }
    return [note for note, is_true in applies.items() if is_true]
