"""Everyday commands wait for few responses in turn, however large their stack is.

The commands talk to a real API server, whose cluster is in memory.
"""

import asyncio
import json
import threading
from functools import partial
from pathlib import Path

import pytest

from stack.deploy import deployment
from stack.deploy.lease import StackLease
from stack.engine.client import EngineClient
from stack.errors import EngineError
from tests.support.round_trips import RoundTrips
from tests.unit.stack.cli.released_shop import Shop, shop
from tests.unit.stack.engine_server import EngineServer

__all__ = ["shop"]

DEPLOY = ("deploy", "--detach")


def write(size: int, release: int = 1) -> None:
    """Write a project in which each service has its own image, volume, secret and config."""
    project = {"name": "shop", "services": {}, "volumes": {}, "secrets": {}, "configs": {}}
    Path("file").write_text("content")
    for name in (f"s{number}" for number in range(size)):
        project["services"][name] = {
            "image": f"registry.example.org/{name}:1",
            "environment": {"RELEASE": release},
            "volumes": [f"{name}:/data"],
            "secrets": [name],
            "configs": [name],
        }
        project["volumes"][name] = {}
        project["secrets"][name] = project["configs"][name] = {"file": "file"}
    Path("compose.yml").write_text(json.dumps(project))


def until_change(trips: list[list[str]]) -> list[list[str]]:
    (last,) = (number for number, trip in enumerate(trips) if "/shop/deploy" in trip[-1])
    return trips[: last + 1]


async def test_the_registries_of_a_stack_are_asked_side_by_side(shop: Shop, monkeypatch):
    write(3)
    all_asked = threading.Barrier(3)
    answer = EngineServer.answer

    def answer_together(self, method, path, query, body):
        if "/distribution/" in path:
            all_asked.wait(timeout=20)
        return answer(self, method, path, query, body)

    monkeypatch.setattr(EngineServer, "answer", answer_together)
    await shop.stack(*DEPLOY)
    _, services = await shop.api("GET", "/services")
    images = [service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] for service in services]
    assert ["@sha256:" in image for image in images] == [True] * 3


async def test_the_trial_before_a_backup_goes_with_the_lease(shop: Shop, monkeypatch):
    write(2)
    await shop.stack(*DEPLOY)
    Path("compose.yml").write_text(Path("compose.yml").read_text().replace(':1"', ':2"'))
    monkeypatch.setattr(deployment, "default_volumes", lambda *_: ["shop_s0"])
    monkeypatch.setattr(deployment, "back_up", lambda client, *_: client.forget_reads())
    counter = RoundTrips(monkeypatch)
    await shop.stack(*DEPLOY)
    *_, with_lease, _change = until_change(counter.taken())
    assert "/lease" in with_lease[0]
    assert "/try?nodes=true&images=true" in with_lease[-1]


async def test_many_requests_behind_a_long_body_are_all_answered(shop: Shop):
    def send_all() -> int:
        with EngineClient.at(shop.host) as client:
            client.timeout_s = 20
            client.nodes()
            upload = partial(
                client.request, "POST", "/stacks/x/try", body=bytes(1 << 20), is_repeatable=True
            )
            reads = [partial(client.nodes, {"name": str(number)}) for number in range(100)]
            with client.reading_ahead(upload, *reads):
                with pytest.raises(EngineError):
                    upload()
                return len([read() for read in reads])

    assert await asyncio.to_thread(send_all) == 100


async def test_a_change_before_the_lease_is_seen_under_it(shop: Shop, monkeypatch):
    write(1)
    await shop.stack(*DEPLOY)
    write(1, release=2)
    acquire = StackLease.acquire

    def after_another_client(client, *arguments, **options):
        with EngineClient.at(shop.host) as other:
            other.remove_service("shop_s0")
        return acquire(client, *arguments, **options)

    monkeypatch.setattr(StackLease, "acquire", after_another_client)
    counter = RoundTrips(monkeypatch)
    assert "Creating service shop_s0" in await shop.stack(*DEPLOY)
    assert until_change(counter.taken())  # once, so no outdated plan was sent


@pytest.mark.parametrize("size", [2, 20])
async def test_round_trips_do_not_grow_with_the_stack(shop: Shop, monkeypatch, size):
    counter = RoundTrips(monkeypatch)

    async def trips(*words: str, code: int = 0) -> list[list[str]]:
        await shop.stack(*words, code=code)
        return counter.taken()

    write(size)
    assert len(until_change(await trips(*DEPLOY))) <= 6
    for number in range(size):
        shop.put_task(f"t{number}", f"s{number}")
    for words in (["ls"], ["ps"], ["ps", "shop"], ["status"], ["status", "--format", "json"]):
        assert len(await trips(*words)) == 1
    assert len(await trips("ps", "s0", "s1")) <= 3
    assert len(await trips("diff")) == 2
    assert len(await trips(*DEPLOY)) == 2
    write(size, release=2)
    assert len(await trips("diff", code=10)) == 3
    assert len(until_change(await trips(*DEPLOY))) == 5
