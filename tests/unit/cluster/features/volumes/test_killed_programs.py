"""The programs that copy data are the first to be killed, and their work then fails with the cause."""

import asyncio
import os
import signal
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from cluster.engine import freeze_guard
from cluster.engine.freezes import freezes
from cluster.errors import Unavailable
from cluster.features.volumes.node.container_pauses import _run_frozen
from cluster.features.volumes.node.programs import push, take
from cluster.rpc.bounded_stream import BoundedStream
from cluster.runtime.task_group import run_beside
from tests.support.control_groups import CAN_FREEZE, GroupedProcess, memory_group

pytestmark = pytest.mark.skipif(not CAN_FREEZE, reason="needs to make control groups")

MIB = 1024 * 1024
CAUSE = "was killed on .* memory ran out"


@pytest.fixture
def source(tmp_path: Path) -> Path:
    directory = tmp_path / "source"
    directory.mkdir()
    (directory / "large").write_bytes(bytes(range(256)) * (32 * MIB // 256))
    return directory


@pytest.fixture
def starved() -> Iterator[Path]:
    """The processes of a group without memory; the kernel kills one that asks for more."""
    with memory_group(0) as processes:
        yield processes


def descendants(pid: int) -> list[int]:
    """Return the processes below one, each before its children."""
    lists = Path(f"/proc/{pid}/task").glob("*/children")
    children = [int(word) for file in lists for word in file.read_text().split()]
    return [found for child in children for found in (child, *descendants(child))]


def process_of(word: str, position: int = 0) -> int:
    """Return a process of the program with an argument `word`."""
    [program, *_] = (
        pid
        for pid in descendants(os.getpid())
        if word in Path(f"/proc/{pid}/cmdline").read_text().split("\0")
    )
    return [program, *descendants(program)][position]


def score_of(pid: int) -> int:
    return int(Path(f"/proc/{pid}/oom_score_adj").read_text())


async def test_the_guard_of_a_pause_keeps_the_score_of_stackd(tmp_path: Path) -> None:
    freezes.recover(tmp_path)
    scores = []

    async def work() -> None:
        scores.append(score_of(process_of(freeze_guard.__file__)))

    with closing(GroupedProcess("scored")) as container:
        await _run_frozen(
            {"scored": {"State": {"Pid": container.process.pid}, "Config": {}}}, 60, work
        )
    assert scores == [score_of(os.getpid())]


@pytest.mark.parametrize("victim", ["sender", "generator", "receiver"])
async def test_a_transfer_fails_with_the_cause_when_a_process_of_rsync_is_killed(
    source: Path, tmp_path: Path, starved: Path, victim: str
) -> None:
    target = tmp_path / "target"
    target.mkdir()
    forth = BoundedStream(2)
    back = BoundedStream(2)
    sent_bytes = 0

    async def send(data: bytes) -> None:
        nonlocal sent_bytes
        if sent_bytes < MIB <= sent_bytes + len(data):
            assert score_of(process_of("--server", 1)) == 1000
            if victim == "receiver":  # the server's child, whose end only its parent sees
                starved.write_text(str(process_of("--server", 1)))
            else:
                word = "--server" if victim == "generator" else "--blocking-io"
                os.kill(process_of(word), signal.SIGKILL)
        sent_bytes += len(data)
        await forth.put(data)

    with pytest.raises(Unavailable, match=f"rsync .*{CAUSE}"):
        async with asyncio.timeout(60):
            await run_beside(
                push(source, back, send, is_quiet=False, by_content=False),
                take(target, forth, back.put, by_content=False),
            )
