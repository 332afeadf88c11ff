"""A node's kept logs in real files: cancelled searches, many searches at once, and a full disk."""

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster.executor.room_maker import RoomMaker
from cluster.features.logs.leader import Search
from cluster.features.logs.node import search
from cluster.features.logs.node.directory import COMPRESSED, RECORD, LogDirectory
from cluster.features.logs.node.keeper import LogKeeper
from cluster.features.logs.node.search import MOST_SEARCHES, MOST_SEARCHES_OF_TOKEN, LogSearches
from cluster.features.logs.record import LogRecord
from cluster.features.logs.steps import LineQuery, Scope, SearchLogs, Wanted
from cluster.model.log_retention import LogRetention
from stack.engine_api.log_search import SearchPart
from tests.unit.cluster.features.logs.numbered_lines import numbered
from tools.support.builders import make_node


class Node:
    """A node without containers, whose clients stop reading after the first part of a response."""

    def __init__(self, top: Path, group: asyncio.TaskGroup) -> None:
        async def list_containers(_: object) -> list[object]:
            return []

        engine = SimpleNamespace(list_containers=list_containers)
        executor = SimpleNamespace(engine_directory=top, parts=SimpleNamespace(cluster_id="c"))
        executor.room = self.room = RoomMaker()
        clock = SimpleNamespace(now=lambda: 1, monotonic_s=lambda: 0.0)
        self.top = top
        self.group = group
        self.keeper = LogKeeper(SimpleNamespace(executor=executor, clock=clock))
        self.keeper.follow(LogRetention())
        self.searches = LogSearches(engine, self.keeper)
        self.answered: asyncio.Queue[str] = asyncio.Queue()
        self.tasks: list[asyncio.Task[None]] = []

    async def keep(self, stack: str, content: bytes) -> None:
        path = self.top / "json.log"
        path.write_bytes(content)
        record = LogRecord(format=1, container_id=stack, name="web.1", stack=stack, kept_at=1)
        (await self.keeper.directory()).add(record, [path])
        path.unlink()

    def start(self, token_id: str = "") -> asyncio.Task[None]:
        async def send(_: bytes) -> None:
            self.answered.put_nowait(token_id)
            await asyncio.Event().wait()

        scope = Scope(began={"shop": 0})
        step = SearchLogs(wanted=Wanted(stack="shop"), scope=scope, token_id=token_id)
        self.tasks.append(self.group.create_task(self.searches.search(step, send)))
        return self.tasks[-1]

    @contextlib.asynccontextmanager
    async def open(self, _: object, step: SearchLogs) -> AsyncIterator[SimpleNamespace]:
        """Respond to a request of the leader."""
        sent: asyncio.Queue[bytes] = asyncio.Queue()
        await self.searches.search(step, sent.put)

        async def chunks() -> AsyncIterator[bytes]:
            while not sent.empty():
                yield sent.get_nowait()

        yield SimpleNamespace(chunks=chunks)

    async def errors(self, text: str = "") -> list[str]:
        """Search as the leader does, and return what the client would warn of."""
        parts: asyncio.Queue[SearchPart] = asyncio.Queue()
        scope = Scope(began={"shop": 0})
        step = SearchLogs(wanted=Wanted(stack="shop"), scope=scope, query=LineQuery(text=text))
        leader = Search(requests=self, broker=None, step=step, tasks={}, write=parts.put)
        await leader.run([make_node("h2")])
        written = [parts.get_nowait() for _ in range(parts.qsize())]
        return [part.error for part in written if part.error]

    async def answers(self, count: int) -> list[str]:
        """Wait until so many more searches have sent lines, and return their tokens."""
        async with asyncio.timeout(30):
            return sorted([await self.answered.get() for _ in range(count)])

    def open_logs(self) -> int:
        count = 0
        for descriptor in Path("/proc/self/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                count += descriptor.readlink().is_relative_to(self.top)
        return count


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    async with asyncio.TaskGroup() as group:
        node = Node(tmp_path, group)
        await node.keep("shop", numbered(2000))
        yield node
        for task in node.tasks:
            task.cancel()


async def cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait([task])


async def test_a_cancelled_search_closes_its_files(node: Node) -> None:
    task = node.start()
    await node.answers(1)
    assert node.open_logs() == 1
    await cancel(task)
    assert task.cancelled()
    assert node.open_logs() == 0


async def test_a_cancelled_search_ends_its_turn_first_and_reads_no_more(node, monkeypatch) -> None:
    has_begun = threading.Event()
    may_read = threading.Event()
    turns = []
    next_lines = search._next_lines

    def held(blocks):
        has_begun.set()
        may_read.wait(30)
        turns.append(next_lines(blocks))
        return turns[-1]

    monkeypatch.setattr(search, "_next_lines", held)
    task = node.start()
    assert await asyncio.to_thread(has_begun.wait, 30)
    for _ in range(3):
        task.cancel()
        await asyncio.sleep(0)
    open_during_turn = node.open_logs()
    may_read.set()
    await asyncio.wait([task])
    assert (open_during_turn, node.open_logs()) == (1, 0)
    assert task.cancelled()
    [(lines, is_finished)] = turns
    assert lines[0].text == "line 0.\n"
    assert not is_finished
    assert node.answered.empty()


async def test_further_searches_wait_for_a_place_and_a_cancelled_one_takes_none(node: Node) -> None:
    running = [node.start() for _ in range(MOST_SEARCHES)]
    impatient = node.start("impatient")
    node.start("patient")
    assert await node.answers(MOST_SEARCHES) == [""] * MOST_SEARCHES
    assert node.open_logs() == MOST_SEARCHES
    await cancel(impatient)
    await cancel(running[0])
    assert await node.answers(1) == ["patient"]
    assert node.open_logs() == MOST_SEARCHES


async def test_a_token_holds_up_only_its_own_searches(node: Node) -> None:
    for _ in range(MOST_SEARCHES):
        node.start("greedy")
    await node.answers(MOST_SEARCHES_OF_TOKEN)
    node.start("other")
    node.start()
    assert await node.answers(2) == ["", "other"]
    assert node.open_logs() == MOST_SEARCHES_OF_TOKEN + 2


async def test_all_tokens_together_leave_places_for_administrators(node: Node) -> None:
    for number in range(MOST_SEARCHES):
        node.start(f"token {number}")
    await node.answers(search.MOST_SEARCHES_OF_ALL_TOKENS)
    node.start()
    assert await node.answers(1) == [""]
    assert node.open_logs() == search.MOST_SEARCHES_OF_ALL_TOKENS + 1


async def test_no_log_stays_within_the_reserve_of_the_disk(node, monkeypatch) -> None:
    assert list((await node.keeper.directory()).records())
    monkeypatch.setattr(LogDirectory, "room_bytes", lambda _: -(1 << 30))
    directory = await node.keeper.directory()
    await node.keeper._tidy(directory)
    assert not list(directory.records())
    assert not node.keeper._lacks_room(directory), "the node would prune without a rest"


async def test_unneeded_images_go_before_a_log_does(node, monkeypatch) -> None:
    async def remove_images() -> None:
        monkeypatch.setattr(LogDirectory, "room_bytes", lambda _: 1 << 30)

    node.room.provide(remove_images)
    monkeypatch.setattr(LogDirectory, "room_bytes", lambda _: -(1 << 30))
    directory = await node.keeper.directory()
    await node.keeper._tidy(directory)
    assert list(directory.records())


DAMAGED = ["node h2 has damaged logs of web.1: lines may be missing"]


@pytest.mark.parametrize("text", ["", "no line has this"])
async def test_a_search_says_that_it_has_skipped_a_damaged_block(node: Node, text: str) -> None:
    assert not await node.errors(text)
    directory = await node.keeper.directory()
    directory.compress(directory.record("shop"), 1 << 30, lambda: True)
    assert not await node.errors(text)
    path = directory.path / "shop" / COMPRESSED
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 0xFF
    path.write_bytes(content)
    assert await node.errors(text) == DAMAGED


async def test_a_search_names_zeros_but_not_a_line_that_is_being_written(node: Node) -> None:
    await node.keep("shop", numbered(5) + b'{"log":"hal')
    assert not await node.errors()
    await node.keep("shop", numbered(5) + bytes(4096) + numbered(5))
    assert await node.errors() == DAMAGED
    directory = await node.keeper.directory()
    directory.compress(directory.record("shop"), 1 << 30, lambda: True)
    assert await node.errors() == DAMAGED


async def test_a_search_reports_a_damaged_record_and_reads_by_its_copy(node: Node) -> None:
    directory = await node.keeper.directory()
    record = directory.record("shop")
    directory.compress(record, 1 << 30, lambda: True)
    path = directory.path / "shop" / RECORD
    path.write_bytes(path.read_bytes().replace(b"web.1", b"wec.1"))  # it is still valid JSON
    assert directory.record("shop") == record
    assert await node.errors() == DAMAGED
    path.with_name(COMPRESSED).write_bytes(bytes(100))
    directory.remove_unreadable(set(), path.stat().st_mtime_ns + 3600 * 10**9)
    assert not path.with_name(COMPRESSED).exists()
    assert await node.errors() == [DAMAGED[0].replace("web.1", "a removed container")]
