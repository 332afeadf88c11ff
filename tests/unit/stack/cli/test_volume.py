"""``stack volume`` against an Engine API on a real socket."""

import gzip
import io
import re
import tarfile
from pathlib import Path
from typing import Any

import pytest

from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.volume_archive import ArchiveWriter, DamagedArchive
from stack.features.volumes.transfers import plain_chunks
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.cli.volume_api import Volumes, archive, volume
from tests.unit.stack.engine_server import Failure


@pytest.fixture
def volumes(cli: Cli) -> Volumes:
    return Volumes(cli)


@pytest.mark.parametrize(("refused", "code", "moves"), [("-jobs/j", 0, 2), ("s/data/move", 1, 0)])
def test_a_move_begins_again_only_if_it_is_the_job_that_is_not_found(
    cli: Cli, volumes: Volumes, refused: str, code: int, moves: int
) -> None:
    failures = [Failure(404, "in whatever words")]

    def answer(method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if path.endswith(f"/stackyard/volume{refused}") and failures:
            raise failures.pop()
        return volumes.answer(method, path, query, body)

    cli.engine.answer = answer  # type: ignore[method-assign]
    cli("volume", "move", "data", "h3", code=code)
    assert volumes.requests == ["POST s/data/move h3"] * moves


def test_volumes_are_listed_by_node(cli: Cli, volumes: Volumes) -> None:
    rows = [re.split(" {2,}", line) for line in cli("volume", "ls", "-s").splitlines()]
    assert rows[1:] == [
        ["data", "local", "h2", "data", "db", "1.5 kB"],
        ["data", "local", "h1", "old copy", "db"],
        ["old", "local", "h3", "node is down"],
        ["lost", "local", "h4", "missing", "api"],
        ["new", "h1", "begins empty", "api"],
    ]
    assert cli.err == "warning: node h9 does not report volumes\n"


def test_backups_are_listed_with_their_volume_or_alone(cli: Cli, volumes: Volumes) -> None:
    copy = {"Node": "h3", "NodeID": "id-h3", "NodeState": "ready", "Size": 2_000_000}
    copy |= {"TakenAt": "2020-01-01T00:00:00Z", "IsDump": False, "IsDamaged": False, "ID": "a"}
    trouble = {"Trouble": "has only backups that are too old", "Error": "no room"}
    volumes.backups = [
        {"Name": "data", "Kept": [{**copy, "IsRenewed": True}], **trouble},
        {"Name": "gone", "Kept": [{**copy, "IsRenewed": False}]},
    ]
    lines = cli("volume", "ls").splitlines()
    assert re.fullmatch(r"data +local +h2 +data +db +h3: \d+ weeks ago, 2 MB", lines[1])
    assert re.fullmatch(r"gone +only backups +h3: \d+ weeks ago, 2 MB, stale", lines[-1])
    assert "warning: volume data has only backups that are too old: no room\n" in cli.err
    assert "gone" not in cli("volume", "ls", "-q")
    cli("backup", "rm", "--stale", "data", code=1)
    assert "volume data has no stale backups" in cli.err


SCRATCH = {"com.docker.stack.namespace": "shop", "com.stackyard.volume": "scratch"}


def test_a_prune_removes_only_old_copies_and_unused_scratch_volumes(
    cli: Cli, volumes: Volumes
) -> None:
    volumes.listed += [
        volume("blog_data", "h1", "own", Labels={"com.docker.compose.project": "blog"}),
        volume("cache", "h1", "own", Labels=SCRATCH),
        volume("used-cache", "h1", "own", "web", Labels=SCRATCH),
    ]
    assert cli("volume", "prune", "--yes") == "data on h1\ncache on h1\n"
    assert volumes.requests == ["DELETE s/data id-h1 1", "DELETE s/cache id-h1 1"]


@pytest.mark.parametrize(
    "command", ["prune", "rm rows --node h1", "rm rows", "rm rows rows-aside-1"]
)
def test_an_old_copy_is_found_under_its_new_name(cli: Cli, volumes: Volumes, command: str) -> None:
    labels = {"com.stackyard.aside": "rows"}
    copy = volume("rows-aside-1", "h1", "copy", CopyOf="rows", Labels=labels)
    volumes.listed = [volume("rows", "h2", "data"), copy]
    data = "rows on h2\n" if command.startswith("rm") and "--node" not in command else ""
    assert cli("volume", *command.split(), "--yes") == f"{data}rows-aside-1 on h1\n"
    assert cli.err == ""


def test_no_prune_takes_what_may_be_the_only_data(cli: Cli, volumes: Volumes) -> None:
    volumes.listed = [
        volume("removed", "h1", "data"),
        volume("removed", "h2", "own"),
        volume("away", "h1", "data", NodeState="down"),
        volume("away", "h2", "copy"),
        volume("restored", "h1", "data", "db", IsInDoubt=True),
        volume("restored", "h2", "copy", "db", IsInDoubt=True),
        volume("unknown", "h1", "own", Labels={"com.docker.stack.namespace": "shop"}),
        volume("once-scratch", "h1", "data", Labels=SCRATCH),
    ]
    assert cli("volume", "prune") == "nothing to remove\n"
    assert "once-scratch on h1 not removed" in cli.err
    assert cli("volume", "rm", "removed") == "removed on h1\nremoved on h2\n"


def test_paths_are_in_the_table_only(cli, volumes) -> None:
    here = {"NodeID": cli.engine.nodes[0]["ID"]}
    volumes.listed = [volume("shard-3", "alpha", "data", "db", IsIdle=True) | here]
    volumes.paths = [volume("/srv/my files", "alpha", "", "app", Stack="shop") | here]
    assert [re.split(" {2,}", line) for line in cli("volume", "ls").splitlines()[1:]] == [
        ["shard-3", "local", "alpha", "data, unused", "db"],
        ["/srv/my files", "bind", "alpha", "data", "app"],
    ]
    assert cli("volume", "ls", "-q") == "shard-3\n"
    assert "/srv" not in cli("volume", "ls", "--format", "json")
    cli("volume", "move", "/srv/my files", "h2", code=2)
    assert "`stack volume use '/srv/my files' h2`" in cli.err
    cli("volume", "use", "./data", "h2", code=2)
    assert volumes.requests == []


def test_data_that_a_rollback_needs_is_not_pruned(cli: Cli, volumes: Volumes) -> None:
    volumes.listed = [volume("shop_data", "h1", "own", RestorableBy=["shop"], Labels=SCRATCH)]
    assert cli("volume", "prune") == "nothing to remove\n"
    assert "'stack rollback' of shop would use it again" in cli.err


def test_no_old_copy_is_pruned_while_its_data_is_missing_or_moving(
    cli: Cli, volumes: Volumes
) -> None:
    for state in ({"NodeState": "down"}, {"IsMissing": True}, {"Hold": "is being moved to h1"}):
        volumes.listed[0] = volume("data", "h2", "data", "db", **state)
        assert cli("volume", "prune") == "nothing to remove\n"


def test_a_node_becomes_active_again_if_its_volumes_cannot_be_moved(
    cli: Cli, volumes: Volumes
) -> None:
    node = cli.engine.nodes[0]
    volumes.listed = [{**volume("data", "alpha", "data", "db"), "NodeID": node["ID"]}]
    volumes.error = "no space left"
    cli("node", "drain", "--move-volumes", "alpha", code=1)
    assert "no space left" in cli.err
    assert cli.engine.nodes[0]["Spec"]["Availability"] == "active"


def test_a_drain_skips_a_volume_that_has_followed_an_earlier_move(
    cli: Cli, volumes: Volumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = {"NodeID": cli.engine.nodes[0]["ID"]}
    volumes.listed = [volume(name, "alpha", "data", "db") | here for name in ("data", "conf")]

    def answer(method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if path.endswith("/move"):
            volumes.listed = [volume(name, "h3", "data", "db") for name in ("data", "conf")]
        return volumes.answer(method, path, query, body)

    monkeypatch.setattr(cli.engine, "answer", answer)
    cli("node", "drain", "--move-volumes", "alpha")
    assert [request.split()[1] for request in volumes.requests] == ["s/data/move"]


def test_a_drain_goes_on_if_a_volume_gets_another_home_while_its_move_begins(
    cli: Cli, volumes: Volumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    volumes.listed = [volume("data", "alpha", "data", "db") | {"NodeID": cli.engine.nodes[0]["ID"]}]
    volumes.error = "volume data is missing on h3"

    def answer(method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if path.endswith("/move"):
            volumes.listed = [volume("data", "h3", "data", "db")]
        return volumes.answer(method, path, query, body)

    monkeypatch.setattr(cli.engine, "answer", answer)
    assert "data: is on h3 already" in cli("node", "drain", "--move-volumes", "alpha")
    assert cli.engine.nodes[0]["Spec"]["Availability"] == "drain"


def test_a_volume_is_moved_and_removed(cli: Cli, volumes: Volumes) -> None:
    assert cli("volume", "move", "data", "h3") == "data: copying to h3\ndata: moved to h3\n"
    cli("volume", "rm", "data", "--node", "h2")
    assert volumes.requests == ["POST s/data/move h3", "DELETE s/data id-h2"]
    cli("volume", "rm", "nothing", code=1)
    assert "volume nothing not found" in cli.err


def test_an_archive_appears_only_when_it_is_complete(cli: Cli, volumes: Volumes) -> None:
    file = Path("data.tar")
    cli("volume", "save", "data", "-o", str(file))
    assert file.read_bytes() == volumes.archive
    assert file.stat().st_mode & 0o777 == 0o600
    volumes.archive = volumes.archive[:-100]
    cli("volume", "save", "data", "-o", "cut.tar", code=1)
    assert "volume data was not saved: the data is incomplete" in cli.err
    assert {path.name for path in Path().iterdir()} == {"docker-compose.yml", "data.tar"}
    cli("volume", "save", "data", "-o", "x", "--stop", "--live", code=2)


def test_several_volumes_are_saved_into_a_directory_or_not_at_all(cli, volumes) -> None:
    Path("backup").mkdir()
    cli("volume", "save", "data", "files", "-o", "file.tar", code=2)
    assert "several volumes need a directory" in cli.err
    cli("volume", "save", "data", "files", "-o", "backup", code=1)  # only one archive arrives
    assert not list(Path("backup").iterdir())
    inner = ArchiveWriter()
    content = b"x" * 512 + volumes.archive  # a volume that holds a backup
    inner.add(content)
    first, second = content + inner.trailer(), volumes.archive
    volumes.archive = first + second
    cli("volume", "save", "data", "files", "-o", "backup")
    assert Path("backup/data.tar").read_bytes() == first
    assert Path("backup/files.tar").read_bytes() == second
    assert "data, files: copying to h3" in cli.err, "the steps of the job are shown"


def test_the_reason_is_shown_when_an_archive_breaks_off(cli, volumes) -> None:
    volumes.archive, volumes.error = b"", "node h2: the pause has reached its limit"
    cli("volume", "save", "data", "-o", "data.tar", "--max-pause", "1m", code=1)
    assert "volume data was not saved: node h2: the pause has reached its limit" in cli.err


def test_a_move_begins_again_when_its_leader_stops_responding(cli, volumes) -> None:
    errors = [Failure(503, "the leader stopped responding")]

    def answer(method, path, query, body):
        if "volume-jobs" in path and errors:
            raise errors.pop()
        return volumes.answer(method, path, query, body)

    cli.engine.answer = answer
    assert cli("volume", "move", "data", "h3").endswith("moved to h3\n")
    assert volumes.requests == ["POST s/data/move h3"] * 2


def a_tar() -> bytes:
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("file"))
    return made.getvalue()


@pytest.mark.parametrize("packed", [bytes, gzip.compress])
def test_a_plain_tar_gets_a_root_that_all_may_enter_and_a_checksum(packed) -> None:
    sent = b"".join(plain_chunks(io.BufferedReader(io.BytesIO(packed(a_tar())))))
    assert sent == archive(sent[:-512])
    with tarfile.open(fileobj=io.BytesIO(sent)) as tar:
        assert [(one.name, one.mode) for one in tar] == [(".", 0o755), ("file", 0o644)]


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "not a tar archive"),
        (b"select 1;" * 512, "not a tar archive"),
        (a_tar()[:512], "incomplete"),
        (gzip.compress(a_tar())[:-4], "compressed data is damaged"),
        (archive(a_tar()), "without --plain"),
    ],
    ids=["empty", "text", "cut", "cut gzip", "saved"],
)
def test_what_is_no_whole_plain_tar_gets_no_checksum(content: bytes, reason: str) -> None:
    with pytest.raises(DamagedArchive, match=reason):
        list(plain_chunks(io.BufferedReader(io.BytesIO(content))))


def test_a_file_without_a_checksum_is_refused_before_anything_is_sent(cli, volumes) -> None:
    Path("plain.tar").write_bytes(a_tar())
    cli("volume", "load", "data", "-i", "plain.tar", "--yes", code=1)
    assert "--plain" in cli.err
    assert volumes.requests == []


def test_the_list_says_what_a_volume_stands_for_and_a_removal_that_its_directory_stays(
    cli: Cli, volumes: Volumes
) -> None:
    assert "HOLDS" not in cli("volume", "ls")
    name = anonymous_name("shop_db", 1, "/var/lib/db")
    labels = anonymous_labels("shop", "shop_db", 1, "/var/lib/db")
    volumes.listed = [
        volume("shop_dir-a", "h1", "data", Labels={PATH_LABEL: "a"}, Directory="/srv/shop/a"),
        volume("shop_dir-b", "h1", "data", Labels={PATH_LABEL: "b"}),
        volume(name, "h1", "data", Labels=labels),
    ]
    ends = [line.rstrip().rpartition("  ")[2] for line in cli("volume", "ls").splitlines()]
    assert ends == ["HOLDS", "./a in /srv/shop/a", "./b", "/var/lib/db (anonymous)"]
    removed = cli("volume", "rm", "shop_dir-a")
    assert removed == "shop_dir-a on h1: removed; /srv/shop/a stays as it is\n"
