"""A node that dies before any single change to its disk finishes or gives up an exchange whole."""

import contextlib
import itertools
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from cluster.engine.volume_directory import data_of_aside
from cluster.errors import FailedPrecondition
from cluster.features.backups.steps import SetAside
from cluster.features.volumes import steps
from cluster.features.volumes.node.pending_dumps import staged_dump
from stack.engine_api.volume_markers import PENDING_DUMP
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.volumes.deaths import dying_at
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode


def put(data: Path, dump: Path, text: str) -> None:
    for directory in (data, dump):
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "file").write_text(text)


def found(node: FakeNode, name: str) -> set[str]:
    data = data_of_aside(node.data(name))
    return {(one / "file").read_text() for one in (data, data.with_name(PENDING_DUMP))}


@contextlib.contextmanager
def volume_on(node: FakeNode, place: str) -> Iterator[None]:
    directory = node.data().parent
    directory.mkdir()
    with contextlib.ExitStack() as mounted:
        if place == "its own disk":
            subprocess.run(["mount", "-t", "tmpfs", "none", directory], check=True)
            mounted.callback(subprocess.run, ["umount", "--lazy", directory], check=True)
        if place == "a directory of the host":
            node.engine.root.with_name("project").mkdir()
            node.data().symlink_to(node.engine.root.with_name("project"))
        put(node.data(), node.data().with_name(PENDING_DUMP), "former")
        yield


async def test_an_exchange_waits_for_a_container_that_started_after_its_preparation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)  # no power fails here
    monkeypatch.setattr("cluster.features.volumes.node.container_pauses.UNUSED_PAUSE_S", 0)
    node = FakeNode("a", tmp_path, Mock())
    await node.steps.recover()
    do = partial(node.steps.carry_out, received=Mock(), send=Mock())
    put(node.data(), node.data().with_name(PENDING_DUMP), "former")
    prepare = steps.PrepareExchange(volume="data", transfer_id="restore", aside="first")
    staged = await node.steps.staged(prepare)
    put(staged, staged_dump(staged), "new")
    await do(prepare)

    node.engine.run("shell")
    settle = steps.SettleExchange(volume="data", transfer_id="restore", is_decided=True)
    with pytest.raises(FailedPrecondition, match="container shell uses volume data"):
        await do(settle)
    assert found(node, "data") == {"former"}

    node.engine.users.clear()
    await do(settle)
    assert (found(node, "data"), found(node, "first")) == ({"new"}, {"former"})


@needs_root
@pytest.mark.parametrize("place", ["the engine's disk", "its own disk", "a directory of the host"])
async def test_a_restore_and_its_undo_survive_death_at_each_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)  # no power fails here
    for number in itertools.count():
        node = FakeNode(f"n{number}", tmp_path, Mock())
        await node.steps.recover()
        with volume_on(node, place):
            if not await restore_and_undo(node, number):
                break
    assert number > 5


@needs_root
@pytest.mark.parametrize("place", ["the engine's disk", "its own disk", "a directory of the host"])
async def test_a_node_that_returns_sets_its_data_aside_with_its_unread_dump(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: str
) -> None:
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)  # no power fails here
    step = SetAside(volume="data", new_name="aside")
    for number in itertools.count():
        node = FakeNode(f"n{number}", tmp_path, Mock())
        await node.steps.recover()
        do = partial(node.steps.carry_out, received=Mock(), send=Mock())
        with volume_on(node, place):
            with dying_at(number) as deaths:
                await do(step)
            if deaths:
                await do(step)
            if place == "its own disk":
                with pytest.raises(FailedPrecondition, match="also has data that was set aside"):
                    await do(steps.Remove(volume="data"))
            assert found(node, "aside") == {"former"}
        if not deaths:
            break


async def restore_and_undo(node: FakeNode, number: int) -> bool:
    """Return whether the node has died."""
    do = partial(node.steps.carry_out, received=Mock(), send=Mock())
    settle = partial(steps.SettleExchange, volume="data")
    prepare = steps.PrepareExchange(volume="data", transfer_id="restore", aside="first")
    staged = await node.steps.staged(prepare)
    put(staged, staged_dump(staged), "new")
    await do(prepare)
    with dying_at(number) as in_exchange:
        await do(settle(transfer_id="restore", is_decided=True))
    await do(settle(transfer_id="restore", is_decided=True))
    assert (found(node, "data"), found(node, "first")) == ({"new"}, {"former"})

    undo = partial(steps.PrepareExchange, volume="data", aside="second", source="first")
    with dying_at(number) as in_undo:
        await do(undo(transfer_id="given-up"))
        await do(settle(transfer_id="given-up"))
    await do(settle(transfer_id="given-up"))
    assert (found(node, "data"), found(node, "first")) == ({"new"}, {"former"})

    await do(undo(transfer_id="undo"))
    await do(settle(transfer_id="undo", is_decided=True))
    assert (found(node, "data"), found(node, "second")) == ({"former"}, {"new"})
    await do(steps.Remove(volume="second"))
    assert [one.name for one in node.engine.root.iterdir()] == ["data"]
    assert not [
        one for one in node.files() if one.startswith((".stackyard-ready", ".stackyard-kept"))
    ]
    return bool(in_exchange or in_undo)
