"""``stack backup``, against an Engine API on a real socket."""

import json
import re
from typing import Any

import pytest

from tests.support.round_trips import RoundTrips
from tests.unit.stack.cli.command_line import Cli

AT = "2020-01-01T00:00:00Z"
KEPT = {"Node": "h3", "NodeID": "id-h3", "NodeState": "ready", "Size": 2_000_000, "TakenAt": AT}
KEPT |= {"IsDump": False, "IsDamaged": False, "IsRenewed": True, "ID": "k" * 25}
OFFSITE = {"TakenAt": AT, "Size": 1000, "Trouble": "", "Error": ""}
TEST = {"At": AT, "WorkedAt": AT, "Reached": "healthy", "Error": ""}
LISTED = {
    "Volumes": [
        {"Name": "data", "Node": "h1", "NodeID": "1", "Use": "own", "Services": [], "Proof": TEST}
    ],
    "Copies": [
        {"Name": "data", "Wanted": 1, "Kept": [KEPT], "Elsewhere": OFFSITE},
        {"Name": "gone", "Wanted": 0, "Kept": [{**KEPT, "IsRenewed": False}]},
        {"Name": "new", "Wanted": 1, "Kept": [], "Trouble": "has no backup", "Error": "no room"},
    ],
    "Unreported": [],
}
PLAN = {"Consequences": ["h3 has it"], "Volumes": ["data"], "Node": "h3", "NodeID": "id-h3"}
PLAN |= {"ReplacesData": False, "Target": "h3", "Choice": "digest"}


@pytest.fixture
def requests(cli: Cli) -> list[str]:
    """The requests that change something."""
    found: list[str] = []

    def answer(method: str, path: str, query: dict[str, str], _body: Any) -> Any:
        rest = path.partition("/stackyard/")[2]
        if rest.startswith("volume-jobs"):
            return {"Steps": ["done"], "Error": "", "IsDone": True}
        if path.endswith("/services"):
            return []
        if method == "GET":
            return LISTED if rest == "volumes" else PLAN
        found.append(" ".join((method, rest, *(f"{k}={v}" for k, v in query.items() if v))))
        return {"ID": "job", "Nodes": ["h3"]}

    cli.engine.answer = answer
    return found


def test_each_backup_has_a_row(cli: Cli, requests: list[str]) -> None:
    table = re.sub(r"\d+ weeks ago", "AGE", cli("backup", "ls"))
    assert [re.split(" {2,}", line) for line in table.splitlines()] == [
        ["VOLUME", "LOCATION", "TAKEN", "SIZE", "STATE", "VERIFIED", "ID", "KEPT AS"],
        ["data", "h3", "AGE", "2 MB", "ok", "AGE", "k" * 12],
        ["data", "off-site", "AGE", "1 kB", "ok"],
        ["gone", "h3", "AGE", "2 MB", "stale", "k" * 12],
        ["new", "none yet"],
    ]
    assert cli.err == "warning: volume new has no backup: no room\n"
    assert cli("backup", "ls", "-q") == "data\ngone\nnew\n"
    first = json.loads(cli("backup", "ls", "--json"))[0]
    assert (first["TakenAt"], first["Size"]) == (AT, 2_000_000)


def test_the_json_of_volume_ls_keeps_its_words(cli: Cli, requests: list[str]) -> None:
    data, gone = json.loads(re.sub(r"\d+ weeks ago", "AGE", cli("volume", "ls", "--json")))
    assert (data["Copies"], data["Proven"]) == ("h3: AGE, 2 MB; elsewhere: AGE", "AGE")
    assert (gone["Copies"], gone["State"]) == ("h3: AGE, 2 MB, old", "only copies")


@pytest.mark.parametrize(
    ("line", "sent"),
    [
        ("verify data", "POST volumes/data/prove"),
        ("restore data -y", "POST volumes/data/recover any_source=1"),
        ("restore data --from-node h3 -y", "POST volumes/data/recover node=h3 any_source=1"),
        (
            "restore --offsite a b --id 1f --node h2 -y",
            "POST elsewhere/restore volumes=a,b generation=1f node=h2",
        ),
        ("rm data -y", "DELETE volumes/data/copies"),
        ("rm gone --stale", "DELETE volumes/gone/copies old=1"),
        ("offsite run data", "POST elsewhere/save volumes=data job=1"),
        ("offsite pause", "POST elsewhere/pause"),
        ("offsite unset -y", "DELETE elsewhere"),
        ("offsite delete a --all -y", "DELETE elsewhere/generations volume=a all=1"),
        (
            "restore a --from-node h3 --to-volume b -y",
            "POST volumes/a/restore-to/b from=h3 replace=1",
        ),
        ("restore a --offsite --id 1f -y", "POST elsewhere/restore volumes=a generation=1f"),
        ("restore a b --id 0123abcd -y", "POST elsewhere/restore volumes=a,b generation=0123abcd"),
        ("restore --stack shop --id 0123abcd -y", "POST stack-restores/shop id=0123abcd offsite=1"),
    ],
)
def test_a_command_sends_its_request(cli, requests, line, sent) -> None:
    cli("backup", *line.split())
    assert requests == [sent]


def test_an_id_that_begins_a_backup_on_a_node_is_no_snapshot(cli, requests, monkeypatch) -> None:
    monkeypatch.setitem(LISTED["Copies"][0], "Older", [{**KEPT, "ID": "a" * 25}])
    cli("backup", "restore", "data", "--id", "aaaaaaaa", "-y")
    assert requests == ["POST volumes/data/backups/aaaaaaaa/restore"]


def test_each_volume_is_backed_up_once(cli: Cli, requests: list[str]) -> None:
    assert cli("backup", "run", "a", "b", "a") == "a: done\n"
    assert requests == ["POST volumes/a/backup with=b"]


def test_the_time_to_keep_a_backup_is_checked_and_sent(cli: Cli, requests: list[str]) -> None:
    for wrong in ("2y", "400d", "-1"):
        cli("backup", "run", "a", "--keep", wrong, code=2)
    for keep in ("2d", "0"):
        cli("backup", "run", "a", "--keep", keep)
    assert requests == ["POST volumes/a/backup keep=172800", "POST volumes/a/backup keep=0"]


@pytest.mark.parametrize(("keep", "seconds"), [("7s", 7), ("0", 0), ("2 days", 172800)])
def test_a_time_to_keep_has_a_unit_or_is_zero(
    cli: Cli, requests: list[str], keep: str, seconds: int
) -> None:
    assert cli("backup", "run", "a", "--keep", keep) == "a: done\n"
    assert requests == [f"POST volumes/a/backup keep={seconds}"]


@pytest.mark.parametrize(
    "words",
    [
        "a b --id c",
        "a --node h2",
        "a --offsite --allow-damaged",
        "a --offsite --from-node h2",
        "a --undo --id b",
        "a --stack --to-volume c",
    ],
)
def test_a_restore_with_options_of_the_other_kind_changes_nothing(cli, requests, words) -> None:
    cli("backup", "restore", "--yes", *words.split(), code=2)
    assert requests == []


def test_a_restore_asks_only_for_new_steps_and_reads_the_rest_together(cli, requests, monkeypatch):
    trips = RoundTrips(monkeypatch)
    answer = cli.engine.answer

    def step_by_step(method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if "volume-jobs" not in path:
            return answer(method, path, query, body)
        steps = ["copying", "replacing"][: int(query["seen"]) + 1]
        return {"Steps": steps, "Error": "", "IsDone": len(steps) == 2}

    cli.engine.answer = step_by_step
    assert cli("backup", "restore", "data", "-y").endswith("data: copying\ndata: replacing\n")
    *_, first, second, last = trips.taken()
    assert [line.partition("?")[2] for line in (*first, *second)] == ["seen=0", "seen=1"]
    assert len(last) == 2


def test_older_backups_are_listed_restored_and_removed_by_their_id(cli, requests, monkeypatch):
    reasons = ["daily", "fallback", "before shrinking", "fallback until Monday"]
    older = {**KEPT, "ID": "a" * 25, "KeptAs": reasons}
    monkeypatch.setitem(LISTED["Copies"][0], "Older", [older])
    rows = json.loads(cli("backup", "ls", "data", "--json"))
    assert [(one["ID"], one["KeptAs"]) for one in rows if one["ID"]] == [
        ("k" * 12, ""),
        ("a" * 12, "daily, fallback until Monday"),
    ]
    assert "2 MB; 1 older; off-site" in cli("volume", "ls")
    cli("backup", "restore", "data", "--id", "aaa", "-y")
    cli("backup", "restore", "data", "--id", "aaa", "-y", "--no-backup")
    assert cli("backup", "rm", "data", "--id", "aaa", "-y").startswith("backup aaa of data on")
    for words, code in ((("rm", "data", "--id", "b"), 1), (("rm", "data", "--id", ""), 2)):
        cli("backup", *words, "-y", code=code)
    assert requests == [
        "POST volumes/data/backups/aaa/restore",
        "POST volumes/data/backups/aaa/restore no_backup=1",
        "DELETE volumes/data/backups/aaa",
    ]


def test_removing_what_may_be_the_only_data_says_so(cli: Cli, requests: list[str]) -> None:
    cli("backup", "rm", "data", "-y")
    assert "only data" not in cli.err
    assert cli("backup", "rm", "gone", "--stale", "-y").startswith("stale backups of gone on")
    assert "no ready node has volume gone: these backups may be its only data" in cli.err


def test_backups_that_would_not_bring_their_stack_back_are_not_ok(
    cli: Cli, requests: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = [{**KEPT, "IsComplete": False}]
    data = {**LISTED["Copies"][0], "Kept": kept, "IsEnough": False, "IsVerified": False}
    monkeypatch.setitem(LISTED, "Copies", [data])
    on_node, offsite = json.loads(cli("backup", "ls", "--json"))
    assert (on_node["State"], on_node["Verified"]) == ("incomplete, not enough", "")
    assert offsite["State"] == "not enough"
