"""The leader's work for many domains does not hold up its event loop."""

import asyncio
import json
import threading
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from cluster.features.proxy import leader, redirect_loops, rules, storage
from cluster.features.proxy.issuer import Issuer
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.manual_clock import ManualClock
from tests.support.proxy_leader import leading, running, start_replica
from tests.unit.cluster.features.proxy.proxied_projects import UP, add_nodes
from tests.unit.cluster.rules.shop_project import Shop, shop
from tools.support.builders import make_service

__all__ = ["shop"]

DOMAINS = 30


class Iterations:
    """Counts what begins in each iteration of the event loop."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.begun = Counter[int]()
        self.has_all = asyncio.Event()
        self._number = 0
        loop = asyncio.get_running_loop()
        run_once = loop._run_once

        def counted() -> None:
            self._number += 1
            run_once()

        monkeypatch.setattr(loop, "_run_once", counted)

    async def begin(self, *_: object) -> bool:
        self.begun[self._number] += 1
        if self.begun.total() == DOMAINS:
            self.has_all.set()
        return False


def add_sites(tx: Transaction) -> None:
    for number in range(DOMAINS):
        routes = json.dumps({"http": [{"name": f"d{number}.test", "port": 80}]})
        tx.create(make_service(f"site{number}", labels={EXTENSION_LABEL: routes}))


@pytest.fixture
async def sites(shop: Shop) -> Shop:
    await add_nodes(shop, "manager")
    await shop(*UP, "--ca", "local")
    await shop.node.store().update(add_sites)
    return shop


async def test_the_configuration_is_parsed_once(sites: Shop, monkeypatch):
    [config] = sites.state.configs
    parsed = []
    decode = msgspec.json.decode

    def recorded(data: bytes, **options: object) -> object:
        parsed.append(data)
        return decode(data, **options)

    monkeypatch.setattr(msgspec.json, "decode", recorded)
    assert {storage.authority_of(sites.state).key for _ in range(DOMAINS)} == {"local"}
    assert parsed.count(config.spec.data) <= 1


async def test_certificates_are_checked_in_turn_and_files_computed_in_a_thread(
    sites: Shop, tmp_path: Path, monkeypatch
):
    iterations = Iterations(monkeypatch)
    threads = asyncio.Queue[threading.Thread]()
    loop = asyncio.get_running_loop()

    def proxy_files(*_: object) -> dict[str, bytes]:
        loop.call_soon_threadsafe(threads.put_nowait, threading.current_thread())
        return {}

    monkeypatch.setattr(leader, "_FIRST_ORDER_AFTER_S", 0)
    monkeypatch.setattr(Issuer, "renew", iterations.begin)
    monkeypatch.setattr(rules, "proxy_files", proxy_files)
    async with leading(sites.node, tmp_path, ManualClock()), asyncio.timeout(60):
        await iterations.has_all.wait()
        assert await threads.get() is not threading.current_thread()
    assert max(iterations.begun.values()) == 1


async def test_sites_are_asked_for_redirect_loops_in_turn(sites: Shop, monkeypatch):
    iterations = Iterations(monkeypatch)
    monkeypatch.setattr(redirect_loops, "PAUSE_S", 0.01)
    monkeypatch.setattr(redirect_loops, "redirects_to_itself", iterations.begin)
    await sites.node.store().update(start_replica)
    watch = redirect_loops.LoopWatch(SimpleNamespace(store=sites.node.store()))
    async with running(watch.run()), asyncio.timeout(60):
        await iterations.has_all.wait()
    assert max(iterations.begun.values()) == 1
