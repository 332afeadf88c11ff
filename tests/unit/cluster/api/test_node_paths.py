"""Nodes say which paths they have, and a client finds out whether it runs on one of them."""

import asyncio
import socket
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.agent import path_lookup
from cluster.agent.path_lookup import PathLookup
from cluster.model.ids import NodeId
from cluster.model.messages.node_paths import FEATURE, MOST_PATHS, PathsOrder
from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint
from stack.engine.own_node import OwnNode, own_node
from stack.engine_api.path_identity import path_identity
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.support.builders import make_node

HERE = socket.gethostname()


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[HeaderClient]:
    node = MemoryNode()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        assert node.memory is not None
        for one in (
            make_node("here", hostname=HERE, features=[FEATURE], role="manager"),
            make_node("worker", features=[FEATURE]),
            make_node("down", features=[FEATURE], state="down"),
            make_node("older"),
        ):
            await node.memory.update(lambda tx, one=one: tx.create(one))
            node.path_lookups[one.id] = PathLookup().respond
        yield client


async def known(api: HeaderClient, *paths: object) -> dict[str, list[str]]:
    status, found = await api("POST", "/stackyard/paths", {"Paths": list(map(str, paths))})
    assert status == 200, found
    assert {"down", "older"} < {one["ID"] for one in found["Nodes"]}
    return {one["ID"]: one["States"] for one in found["Nodes"] if {*one["States"]} != {"unknown"}}


async def test_nodes_say_which_paths_they_have(api: HeaderClient, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "dangling").symlink_to("nowhere")
    (tmp_path / "loop").symlink_to("loop")
    names = ("file", "none", "file/below", "dangling", "loop")
    states = ["present", "missing", "missing", "missing", "unknown"]
    assert await known(api, *(tmp_path / one for one in names)) == {
        "here": states,
        "worker": states,
    }


@pytest.mark.parametrize(
    ("allowed", "asked"),
    [
        ([], set()),
        (["host-binds"], {"here", "worker"}),
        (["host-binds", "workers-only"], {"worker"}),
    ],
)
async def test_a_token_learns_only_what_it_could_mount(
    api: HeaderClient, allowed: list[str], asked: set[str]
) -> None:
    body = {"Name": "ci", "Stacks": ["shop"], "Allow": allowed}
    api.token = (await api("POST", "/stackyard/tokens/create", body))[1]["Token"]
    assert (await known(api, "/")).keys() == asked


async def test_every_token_learns_which_nodes_have_a_time_zone(api: HeaderClient) -> None:
    body = {"Name": "ci", "Stacks": ["shop"]}
    api.token = (await api("POST", "/stackyard/tokens/create", body))[1]["Token"]
    states = ["unknown", "missing"]
    assert await known(api, "/", "/usr/share/zoneinfo/Nowhere") == {
        "here": states,
        "worker": states,
    }


@pytest.mark.parametrize("paths", [["data"], ["/a\0"], ["/"] * (MOST_PATHS + 1), ["/" * 70_000]])
async def test_invalid_and_too_many_paths_are_refused(api: HeaderClient, paths: list[str]) -> None:
    status, error = await api("POST", "/stackyard/paths", {"Paths": paths})
    assert (status, error["message"][:5]) == (400, "Paths")


async def test_a_client_knows_its_node_but_not_one_that_only_shares_kernel_and_files(
    api: HeaderClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    paths = frozenset({str(tmp_path), f"{tmp_path}/not/yet"})

    def ask() -> OwnNode | None:
        with EngineClient(Endpoint("unix", str(tmp_path / "stackd.sock"))) as client:
            return own_node(client, paths)

    assert await asyncio.to_thread(ask) == OwnNode(NodeId("here"), HERE, paths, frozenset())

    def in_another_namespace(boot_id: str, namespace: int, *file: int) -> str:
        return path_identity(boot_id, namespace + 1, *file)

    monkeypatch.setattr(path_lookup, "path_identity", in_another_namespace)
    assert await asyncio.to_thread(ask) == OwnNode("here", HERE, frozenset(), frozenset())
    monkeypatch.setattr(socket, "gethostname", lambda: "a-laptop")
    assert await asyncio.to_thread(ask) is None


async def test_a_dead_mount_takes_one_thread_and_hides_no_other_path(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    is_back, blocked, real = threading.Event(), list[str](), Path.stat

    def stat(path: Path, **options: Any) -> Any:
        if str(path) == "/dead":
            blocked.append(str(path))
            is_back.wait(60)
        return real(path, **options)

    monkeypatch.setattr(Path, "stat", stat)
    lookup, order = PathLookup(), PathsOrder(paths=("/dead", "/"))
    try:
        with monkeypatch.context() as patch:
            patch.setattr(path_lookup, "LOOKUP_TIMEOUT_S", 0.01)
            assert (await lookup.respond(order)).states == ("unknown", "unknown")
        while not blocked:
            await asyncio.sleep(0.01)
        for _ in range(3):
            assert (await lookup.respond(order)).states == ("unknown", "present")
        assert blocked == ["/dead"]
    finally:
        is_back.set()
