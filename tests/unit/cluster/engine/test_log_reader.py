import itertools
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.engine.log_reader import MAX_LINE_BYTES, PART_BYTES, LogReader
from cluster.model.ids import TaskId
from cluster.model.messages.logs import LogLine
from stack.engine_api.log_frames import encode_frame

TASK = TaskId("task")


def _fed(frames: LogReader, *pieces: bytes) -> list[LogLine]:
    lines = [line for piece in pieces for line in frames.feed(piece)]
    return lines + list(frames.rest())


def test_frames_are_parsed_into_stream_timestamp_and_data() -> None:
    data = encode_frame(1, b"2026-11-23T09:09:15.865730097Z out\n") + encode_frame(
        2, b"1970-01-01T00:00:01Z err\n"
    )
    out, err = _fed(LogReader(TASK, has_terminal=False), data)
    assert (out.stream, out.timestamp, out.data) == (1, 1795424955865730097, b"out\n")
    assert (err.stream, err.timestamp, err.data) == (2, 1_000_000_000, b"err\n")


def test_a_leap_day_is_parsed() -> None:
    (line,) = _fed(
        LogReader(TASK, has_terminal=False), encode_frame(1, b"2028-02-29T00:00:00.5Z x\n")
    )
    assert line.timestamp == 1835395200_500_000_000


def test_a_terminal_log_is_parsed_without_frames() -> None:
    frames = LogReader(TASK, has_terminal=True)
    lines = _fed(frames, b"1970-01-01T00:00:01Z a\r\n1970-01-01T00:00:02Z b", b"c")
    assert [(line.stream, line.data) for line in lines] == [(1, b"a\r\n"), (1, b"bc")]
    assert [line.timestamp for line in lines] == [1_000_000_000, 2_000_000_000]


def test_an_endless_line_of_a_terminal_is_split() -> None:
    frames = LogReader(TASK, has_terminal=True)
    bar = [b"1970-01-01T00:00:01Z "] + [b"10 %\r" * 1000] * 100 + [b"\n1970-01-01T00:00:02Z b\n"]
    lines = _fed(frames, *bar)
    assert b"".join(line.data for line in lines) == b"10 %\r" * 100_000 + b"\nb\n"
    assert max(len(line.data) for line in lines) < MAX_LINE_BYTES + 10_000
    assert {line.timestamp for line in lines[:-1]} == {1_000_000_000}
    assert lines[-1].timestamp == 2_000_000_000


@pytest.mark.parametrize("details", [b"", b"tier=web "])
@pytest.mark.parametrize("end", [b"", b"\r\n"])
def test_timestamps_inside_of_a_long_terminal_line_are_removed(details: bytes, end: bytes) -> None:
    """The engine stores 16 KiB at a time, and puts the time of the line before each."""
    text = b"0123456789" * 20_000 + end
    parts = [text[at : at + PART_BYTES] for at in range(0, len(text), PART_BYTES)]
    log = b"".join(b"1970-01-01T00:00:01Z " + details + part for part in parts)
    pieces = [log[at : at + 5000] for at in range(0, len(log), 5000)]
    for fed in (pieces, [log]):
        lines = _fed(LogReader(TASK, has_terminal=True, has_details=bool(details)), *fed)
        assert [line.data for line in lines] == parts
        assert {line.timestamp for line in lines} == {1_000_000_000}


def test_timestamps_are_removed_where_the_engine_has_replaced_a_split_character() -> None:
    text = "日本語".encode() * 6667 + b"\n"
    cut = (text[at : at + PART_BYTES] for at in range(0, len(text), PART_BYTES))
    parts = [part.decode(errors="replace").encode() for part in cut]
    log = b"".join(b"1970-01-01T00:00:01Z " + part for part in parts)
    assert [line.data for line in _fed(LogReader(TASK, has_terminal=True), log)] == parts


@pytest.mark.parametrize(
    ("content", "details", "data"),
    [
        (b"tier=web,x=%20y a b\n", "tier=web,x=%20y", b"a b\n"),
        (b" a b\n", "", b"a b\n"),  # the driver noted nothing
    ],
)
def test_details_are_parsed_before_the_line(content: bytes, details: str, data: bytes) -> None:
    frames = LogReader(TASK, has_terminal=False, has_details=True)
    (line,) = _fed(frames, encode_frame(1, b"1970-01-01T00:00:01Z " + content))
    assert (line.details, line.data) == (details, data)


def test_a_line_without_a_timestamp_is_kept_whole() -> None:
    (line,) = _fed(LogReader(TASK, has_terminal=False), encode_frame(1, b"no moment\n"))
    assert (line.timestamp, line.data) == (0, b"no moment\n")


@given(
    st.lists(st.tuples(st.sampled_from([1, 2]), st.binary(max_size=30))),
    st.lists(st.integers(0, 200)),
)
def test_the_result_does_not_depend_on_how_data_is_split(
    lines: list[tuple[int, bytes]], cuts: list[int]
) -> None:
    data = b"".join(encode_frame(stream, content) for stream, content in lines)
    places = sorted({0, len(data), *(cut for cut in cuts if cut < len(data))})
    pieces = [data[a:b] for a, b in itertools.pairwise(places)]
    whole = _fed(LogReader(TASK, has_terminal=False), data)
    assert _fed(LogReader(TASK, has_terminal=False), *pieces) == whole
    assert len(whole) == len(lines)


@pytest.mark.parametrize(("length", "most_batches"), [(1, 4), (100, 6), (2000, 35)])
def test_batches_are_few_and_take_little_memory(length: int, most_batches: int) -> None:
    frame = encode_frame(1, b"2026-11-23T09:09:15.865730097Z " + b"x" * length + b"\n")
    batches = list(LogReader(TASK, has_terminal=False).batches(frame * 5000))
    assert sum(map(len, batches)) == 5000
    assert len(batches) <= most_batches
    for lines in batches:
        parts = (part for line in lines for part in (line, line.data, line.timestamp))
        assert sum(map(sys.getsizeof, parts)) < 384 << 10


_FRAME = st.tuples(
    st.sampled_from([1, 2, 3]),
    st.sampled_from([b"2026-11-23T09:09:15", b"2026-11-23T09:09:16", b"1970-01-01T00:00:00", b""]),
    st.sampled_from([b".865730097Z", b".000000001Z", b".5Z", b"Z", b".12345678xZ", b""]),
    st.sampled_from([b" text\n", b"  text\n", b" a=b text\n", b" ", b""]),
)


@given(st.lists(_FRAME, max_size=20), st.booleans())
def test_a_frame_is_parsed_alike_whatever_came_before_it(frames, has_details: bool) -> None:
    def reader() -> LogReader:
        return LogReader(TASK, has_terminal=False, has_details=has_details)

    encoded = [encode_frame(stream, b"".join(parts)) for stream, *parts in frames]
    alone = [line for one in encoded for line in _fed(reader(), one)]
    assert _fed(reader(), b"".join(encoded)) == alone


def test_a_date_that_does_not_exist_does_not_end_the_log() -> None:
    lines = _fed(LogReader(TASK, has_terminal=True), b"2026-13-45T00:00:00Z a\r\n")
    assert [(line.timestamp, line.data) for line in lines] == [(0, b"a\r\n")]
