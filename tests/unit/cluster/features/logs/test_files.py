"""Searching real files in the engine's format, plain and compressed, whole and damaged."""

import gzip
import json
import os
import random
from contextlib import ExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.features.logs.node.directory import COMPRESSED, RECORD, LogDirectory, open_files
from cluster.features.logs.node.entries import decoded, selected
from cluster.features.logs.node.files import BLOCK_BYTES
from cluster.features.logs.record import LogRecord
from cluster.features.logs.steps import LineQuery
from cluster.model.units import SECOND_NS
from stack.engine.log_lines import LogLine
from stack.features.logs.matches import Matching
from tests.unit.cluster.features.logs.numbered_lines import entry, numbered

KEPT = LogRecord(format=1, container_id="c1", stack="shop")
FAR_FUTURE = 2**62


def texts(files, **query) -> list[str]:
    return [line.text for block in selected(files, LineQuery(**query)) for line in decoded(block)]


class Logs:
    def __init__(self, top: Path) -> None:
        self.top = top
        self.directory = LogDirectory(top / "kept" / "cluster")

    def keep(self, *contents: bytes, record: LogRecord = KEPT) -> None:
        """Keep a log whose files are given with the newest first, and remove the engine's names."""
        paths = [self.top / f"json.log.{number}" for number in range(len(contents))]
        for path, content in zip(paths, contents, strict=True):
            path.write_bytes(content)
        self.directory.add(record, paths)
        assert not self.directory.is_released("c1")
        for path in paths:
            path.unlink()
        assert self.directory.is_released("c1")

    def compress(self, record: LogRecord = KEPT, max_bytes: int = 1 << 30) -> Path:
        self.directory.compress(record, max_bytes, lambda: True)
        return self.directory.path / "c1" / COMPRESSED

    def read(self, **query) -> list[str]:
        with ExitStack() as stack:
            return texts(self.directory.open("c1", stack), **query)


@pytest.fixture
def logs(tmp_path: Path) -> Logs:
    return Logs(tmp_path)


def test_rotated_files_are_one_log_before_and_after_compression(logs: Logs) -> None:
    logs.keep(entry("new\n"), numbered(3000))
    before = logs.read()
    assert before == [*(f"line {number}.\n" for number in range(3000)), "new\n"]
    path = logs.compress()
    assert logs.read() == before
    assert gzip.decompress(path.read_bytes()) == numbered(3000) + entry("new\n")
    assert sorted(one.name for one in path.parent.iterdir()) == [COMPRESSED, RECORD]


@pytest.mark.parametrize("text", ['"', "\\", "<b>", 'a "b" & c\\d', "\t", "größe", "log", "n"])
def test_a_text_is_found_whatever_json_makes_of_it(logs: Logs, text: str) -> None:
    logs.keep(entry("other\n") + entry(f"x{text}y\n") + entry("other\n"))
    assert logs.read(text=text) == [f"x{text}y\n"]


SHOWN = json.loads((Path(__file__).parents[2] / "api/shown_log_lines.json").read_text())
"""Printed lines, and what the dashboard shows of each."""


@pytest.mark.parametrize(("printed", "shown"), SHOWN.items())
def test_a_line_is_found_by_what_the_dashboard_shows(logs: Logs, printed: str, shown: str) -> None:
    line = f"<{printed}>\n"
    logs.keep(entry("other\n") + entry(line))
    assert logs.read(text=f"<{shown}>") == [line]
    assert Matching((f"<{shown}>", "else")).fits([LogLine("", "", "", "", line.encode(), False)])


def test_a_colour_code_is_found_only_with_its_escape_character(logs: Logs) -> None:
    logs.keep(entry("\x1b[31mred\n") + entry("plain\n"))
    assert logs.read(text="31m") == []
    assert logs.read(text="\x1b[31m") == ["\x1b[31mred\n"]


@pytest.mark.parametrize("text", ["error", "GRÖSSE", "οδοσ"])
def test_the_case_of_letters_is_ignored_on_request(logs: Logs, text: str) -> None:
    logs.keep(entry("other\n") + entry("ERROR größe ΟΔΟΣ\n"))
    assert logs.read(text=text) == []
    assert logs.read(text=text, ignores_case=True) == ["ERROR größe ΟΔΟΣ\n"]


def test_a_text_is_found_across_a_join_within_a_colour_code(logs: Logs) -> None:
    parts = ["a" * 16375 + "level=\x1b[3", "1merror\n"]
    logs.keep(b"".join(map(entry, parts)))
    assert logs.read(text="LEVEL=error", ignores_case=True) == parts


@pytest.mark.parametrize("before", [0, 700, 850])
def test_a_long_line_is_found_whole_wherever_its_parts_and_the_blocks_end(logs, before) -> None:
    parts = ["a" * 16384, "b" * 16381 + "nee", "dle" + "c" * 16381, "d\n"]
    first, *others = map(entry, parts)
    unwanted = entry("e" * 16384) + entry("f\n")
    logs.keep(
        numbered(before) + first + entry("between\n", stream="stderr") + b"".join(others) + unwanted
    )
    assert logs.read(text="needle") == parts
    assert logs.read(text="d") == parts


def test_times_and_the_tail_select_across_blocks(logs: Logs) -> None:
    logs.keep(numbered(5000))
    since, until = 1000 * SECOND_NS + SECOND_NS // 2, 4000 * SECOND_NS
    assert logs.read(since=since, until=until) == [f"line {n}.\n" for n in range(1000, 4000)]
    assert logs.read(until=until, text="99.", tail=2) == ["line 3899.\n", "line 3999.\n"]
    for tail in (0, 1, 1500, 9000):
        assert logs.read(tail=tail) == [f"line {n}.\n" for n in range(max(0, 5000 - tail), 5000)]


@pytest.mark.parametrize(
    "damage",
    [b"\0" * 10, b"\0" * (5 * BLOCK_BYTES), b'{"log":"hal', b"\xff\xfe\n", b"[1]\n"],
    ids=["zeros", "many zeros", "half an entry", "no UTF-8", "no entry"],
)
def test_damage_to_a_plain_file_costs_no_other_line(logs: Logs, damage: bytes) -> None:
    logs.keep(entry("one\n", 1) + damage + entry("two\n", 2) + entry("three\n", 3) + damage)
    assert logs.read() == logs.read(since=1, until=FAR_FUTURE) == ["one\n", "two\n", "three\n"]
    assert logs.read(text="two") == ["two\n"]
    logs.compress()
    assert logs.read() == ["one\n", "two\n", "three\n"]


@pytest.mark.parametrize("seed", range(10))
def test_damage_to_a_compressed_file_costs_its_blocks_and_invents_no_line(logs, seed) -> None:
    logs.keep(numbered(8000))
    whole = logs.read()
    path = logs.compress()
    rng = random.Random(seed)
    with path.open("r+b") as file:
        file.seek(rng.randrange(path.stat().st_size // 2))
        file.write(rng.choice([bytes(100), rng.randbytes(1)]))
    left = logs.read()
    assert set(left) <= set(whole)
    assert left[-1] == whole[-1]
    assert len(whole) - len(left) <= 2 * (BLOCK_BYTES // len(entry("line 1.\n")) + 1)
    os.truncate(path, path.stat().st_size - 20)
    assert left[: len(logs.read())] == logs.read() != []


@pytest.mark.parametrize("damage", [b"", bytes(300), b'{"format":1,"container_id":"cX"}'])
def test_a_compressed_log_outlives_damage_to_its_record(logs: Logs, damage: bytes) -> None:
    logs.keep(numbered(5))
    record = logs.compress().with_name(RECORD)
    record.write_bytes(damage)
    logs.directory.remove_unreadable(set(), FAR_FUTURE)
    assert list(logs.directory.records()) == [KEPT]
    assert len(logs.read()) == 5
    record.unlink()
    assert not list(logs.directory.records()), "a removal that a crash has interrupted"


def test_a_file_that_the_engine_has_compressed_is_read(tmp_path: Path) -> None:
    path = tmp_path / "json.log.1.gz"
    path.write_bytes(gzip.compress(numbered(20000)))
    with ExitStack() as stack:
        assert len(texts(open_files([path, path], stack))) == 20000


def test_deleted_lines_and_the_start_of_an_oversized_log_are_not_written(logs: Logs) -> None:
    record = replace(KEPT, deleted_until=98 * SECOND_NS)
    logs.keep(numbered(100), record=record)
    assert gzip.decompress(logs.compress(record).read_bytes()).count(b"\n") == 2
    logs.keep(numbered(100))
    logs.compress(max_bytes=len(entry("line 99.\n")) + 5)
    assert logs.read() == ["line 99.\n"]


def test_an_interrupted_compression_leaves_the_log_as_it_was(logs: Logs) -> None:
    logs.keep(numbered(5))
    with pytest.raises(InterruptedError):
        logs.directory.compress(KEPT, 1 << 30, lambda: False)
    assert sorted(one.name for one in (logs.directory.path / "c1").iterdir()) == ["0.log", RECORD]


def test_format_1_opens_a_newer_one_stays_and_a_damaged_record_goes(logs: Logs) -> None:
    records = {
        "c1": '{"format":1,"container_id":"c1","task_id":"t","name":"shop_web.1","service":'
        '"shop_web","service_id":"s","stack":"shop","slot":1,"step":0,"created_at":1,'
        '"started_at":2,"ended_at":3,"exit_code":4,"reason":"out of memory","has_failed":true,'
        '"is_first_failure":true,"kept_at":5,"deleted_until":6}',
        "c2": '{"format":2}',
        "c3": "\0\0\0",
    }
    for name, text in records.items():
        (logs.directory.path / name).mkdir(parents=True)
        (logs.directory.path / name / RECORD).write_text(text)
    [record] = logs.directory.records()
    expected = json.loads(records["c1"]) | {"is_detached": False}
    assert {name: getattr(record, name) for name in record.__struct_fields__} == expected
    assert logs.directory.damaged_records() == {"c3"}
    logs.directory.remove_unreadable({"c1"}, FAR_FUTURE)
    assert sorted(one.name for one in logs.directory.path.iterdir()) == ["c1", "c2"]
