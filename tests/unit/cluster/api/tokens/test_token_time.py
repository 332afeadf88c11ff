"""Expensive requests leave the event loop free, and a token pays for them on all managers."""

import asyncio
import base64
import itertools
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.api.payloads import decoding
from cluster.api.routes import services
from cluster.api.serving.server import ApiServer
from cluster.api.tokens import token_time
from cluster.api.tokens.token_time import TokenTime
from cluster.api.tokens.token_views import TokenViews
from cluster.commands.access.token_scope import visible
from cluster.rules import secrets_configs
from stack.engine_api.project_files import ARCHIVE_LABEL, Entry, pack
from tests.compat.memory_node import counting_ids
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, client_of
from tests.unit.cluster.api.token_holders import Holder, ci, other
from tests.unit.cluster.rules.shop_project import Shop, shop

__all__ = ["ci", "other", "shop"]

pytestmark = pytest.mark.with_features

TEMPLATE = {"Data": base64.b64encode(b"{{.Task.ID}}").decode(), "Templating": {"Name": "golang"}}
ARCHIVE = {
    "Data": base64.b64encode(pack([Entry("a", "", "file")])).decode(),
    "Labels": {ARCHIVE_LABEL: '["a"]'},
}


@pytest.mark.parametrize("is_administrator", [False, True])
async def test_no_work_that_grows_with_a_request_runs_in_the_event_loop(
    shop: Shop, ci: Holder, monkeypatch: pytest.MonkeyPatch, *, is_administrator: bool
) -> None:
    threads: dict[str, set[threading.Thread]] = {}

    def observe(module: object, name: str) -> None:
        real = getattr(module, name)
        threads[name] = set()

        def observed(*arguments: Any, **options: Any) -> Any:
            threads[name].add(threading.current_thread())
            return real(*arguments, **options)

        monkeypatch.setattr(module, name, observed)

    observe(decoding, "check_values")
    observe(secrets_configs, "check_file")
    observe(secrets_configs, "unpack")
    observe(services, "service_json")
    labels = {"com.docker.stack.namespace": "shop"}
    body = {
        "Configs": [{**TEMPLATE, "Name": "shop_a", "Labels": labels}],
        "Secrets": [{**ARCHIVE, "Name": "shop_a", "Labels": labels | ARCHIVE["Labels"]}],
    }
    assert await ci({}) == ""
    shop.api.token = "" if is_administrator else ci.token
    for way in ("try", "deploy"):
        assert (await shop.api("POST", f"/stacks/shop/{way}", body))[0] == 200
    assert (await shop.api("GET", "/services"))[0] == 200
    for name, seen in threads.items():
        assert seen, name
        assert threading.current_thread() not in seen, name


async def test_another_manager_knows_the_debt_of_a_token(
    shop: Shop, ci: Holder, other: Holder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_time, "SHARE", 0.0001)
    monkeypatch.setattr(token_time, "_UNSTORED_S", 0.001)
    monkeypatch.setattr(token_time, "_LONGEST_DEBT_S", 1e9)
    [token] = shop.state.tokens.find("name", "shop")
    assert await ci(*[{}] * 300, way="try") == ""
    async with shop.node.memory.subscribe() as feed:
        changes = aiter(feed)
        while token.id not in shop.state.cluster.token_debts:
            await anext(changes)
    assert shop.state.tokens.get(token.id) == token  # or it would seem to have been rotated
    monkeypatch.setattr(token_time, "BURST_S", 0.02)
    socket = tmp_path / "second.sock"
    server = ApiServer(shop.node, tmp_path / "engine.sock", ManualClock(), counting_ids())
    async with server.serving(socket), client_of(socket) as client:
        second = HeaderClient(client.session)
        for holder, status in ((ci, 503), (other, 200)):
            second.token = holder.token
            assert (await second("GET", "/services"))[0] == status


async def test_a_debt_from_a_wrong_clock_is_ignored(shop: Shop, ci: Holder) -> None:
    [token] = shop.state.tokens
    next_year = ManualClock().now() + 365 * 86_400 * 10**9
    shop.node.memory.put(replace(shop.state.cluster, token_debts={token.id: next_year}))
    assert await ci({}) == ""


async def test_the_event_loop_gets_its_turn_between_many_steps_of_tokens(
    shop: Shop, ci: Holder
) -> None:
    """All requests are ready in one iteration of the loop, and each has a step of 10 ms."""
    [token] = shop.state.tokens
    order = []

    async def request() -> None:
        time.sleep(0.01)
        order.append("step")

    async with asyncio.TaskGroup() as group:
        accounts = TokenTime(shop.node, ManualClock(), group)
        requests = [group.create_task(accounts.charged(token, request())) for _ in range(30)]
        while not all(one.done() for one in requests):
            order.append("loop")
            await asyncio.sleep(0.001)
    in_a_row = [len(list(same)) for kind, same in itertools.groupby(order) if kind == "step"]
    assert sum(in_a_row) == 30
    assert max(in_a_row) <= 12


async def test_a_view_that_is_derived_from_the_last_one_equals_a_new_one(
    shop: Shop, ci: Holder, other: Holder
) -> None:
    views = TokenViews()
    [token] = shop.state.tokens.find("name", "shop")

    def check() -> None:
        derived = views.of(shop.state, token)
        fresh = visible(shop.state, token)
        assert list(derived.everything()) == list(fresh.everything())
        assert derived.services.index("name") == fresh.services.index("name")
        assert derived.revision == fresh.revision

    check()
    for holder in (ci, other):
        assert await holder({}, {}) == ""
        check()
    moved, removed = shop.state.services.find("stack", "shop")
    shop.node.memory.put(replace(moved, spec=replace(moved.spec, labels={})))
    check()
    shop.node.memory.remove(removed)
    check()
    assert not views.of(shop.state, token).services
