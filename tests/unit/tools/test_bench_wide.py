"""How `scripts/bench/wide` counts round trips, and what it makes of its figures."""

import dataclasses
import struct

from tools.bench.rows import ROWS_FILE, recorded
from tools.bench.wide import report
from tools.bench.wide.headlines import record_headlines
from tools.bench.wide.site import Sample
from tools.lab.distant_hosts import Traffic, TurnCounter

SYN = 0x02
ACK = 0x10


def frame(data: bytes = b"", flags: int = ACK) -> bytes:
    ip = struct.pack("!BBH5xB10x", 0x45, 0, 40 + len(data), 6)
    tcp = struct.pack("!12xBB6x", 0x50, flags)
    return bytes(12) + b"\x08\x00" + ip + tcp + data


def cross(counter: TurnCounter, sent: bytes, *, is_from_host: bool) -> None:
    counter.arrive(counter.depart(sent, is_from_host=is_from_host), is_from_host=is_from_host)


def test_a_handshake_and_each_request_that_waits_count_but_no_acknowledgement():
    counter = TurnCounter()
    for sent in (frame(flags=SYN), frame(b"one"), frame(), frame(b"two")):
        cross(counter, sent, is_from_host=True)
        cross(counter, sent, is_from_host=False)
    assert counter.take() == Traffic(round_trips=3, sent_bytes=6, received_bytes=6)
    assert counter.take() == Traffic(0, 0, 0)


def test_requests_that_leave_before_any_response_arrives_count_once():
    counter = TurnCounter()
    turns = [counter.depart(frame(b"ask"), is_from_host=True) for _ in range(5)]
    for turn in turns:
        counter.arrive(turn, is_from_host=True)
        cross(counter, frame(b"answer"), is_from_host=False)
    assert counter.take().round_trips == 1


def test_the_last_frame_of_a_command_does_not_count_for_the_next():
    counter = TurnCounter()
    turn = counter.depart(frame(b"farewell"), is_from_host=True)
    counter.take()
    counter.arrive(turn, is_from_host=True)
    cross(counter, frame(b"farewell"), is_from_host=False)
    assert counter.take().round_trips == 0


def result(case: str, size: int, access: str = "ssh", **figures: float) -> report.Result:
    usual = Sample(1, 1, 1, 1, 1, 1, 1)
    return report.Result(case, size, "files", access, dataclasses.replace(usual, **figures), usual)


def test_growth_is_judged_between_the_sizes_of_one_case_and_access():
    results = [
        result("file", 10),
        result("file", 100, time_s=10, laptop_cpu_s=12, round_trips=3),
        result("file", 100, "token", time_s=50),
        result("ls", 10),
        result("ls", 100, round_trips=2, time_s=2),
    ]
    assert list(report.faster_than_input(results)) == [
        "file, 100 files, ssh: laptop_cpu_s from 1.00 to 12.00"
    ]
    assert list(report.more_round_trips(results)) == ["file, 100 files, ssh: from 1 to 3"]
    assert [line.partition(" times")[0] for line in report.worst_gaps(results)] == [
        "file, 100 files, token: 50.0",
        "ls, 100 files, ssh: 2.0",
    ]


def test_only_headlines_whose_cases_were_measured_are_recorded(tmp_path, monkeypatch):
    monkeypatch.setenv(ROWS_FILE, str(tmp_path / "rows"))
    edits = [result("file", size, access) for size in (2000, 20_000) for access in ("ssh", "token")]
    record_headlines([*edits, result("variable", 10)], "28")
    (row,) = recorded(tmp_path / "rows")
    assert "among 2,000 and 20,000" in row.measurement
    assert row.ours == "1.0 and 1.0 s"
