"""Commands repeat what an election or a restart cuts off, and nothing takes effect twice.

The command talks to a real API server, whose cluster is in memory. Its requests are lost on the way.
"""

import itertools
import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster.api.error_response import error_response
from cluster.errors import CutOff, NoLeader, NotLeader, Unavailable
from stack.engine import connection
from stack.engine.connection import Connection
from stack.engine.early_responses import Answer, Request
from tests.unit.stack.cli.released_shop import DEPLOY, Shop, shop

__all__ = ["shop"]

FIRST_CONTACT = 2
"""The number of requests before the first one that a command needs a manager for."""

Fault = Callable[[Callable[[], object]], object]
"""Stands in for one exchange with the server, which it is given."""


def respond_with(error: Unavailable) -> Answer:
    response = error_response(error)
    return Answer(response.status, "application/json", response.body)


def lose_request(_send: Callable[[], object]) -> Answer:
    return respond_with(NotLeader("the leader changed"))


def lose_response(send: Callable[[], object]) -> Answer:
    send()
    return respond_with(CutOff("the leader disconnected"))


def lose_connection(send: Callable[[], object]) -> None:
    send()
    raise ConnectionResetError


def refuse_connection(_send: Callable[[], object]) -> None:
    raise ConnectionRefusedError


def have_no_leader(_send: Callable[[], object]) -> Answer:
    return respond_with(NoLeader("there is no leader"))


class Wire:
    """Counts the requests of the client, and lets `fault_of` choose those that fail."""

    def __init__(self) -> None:
        self.requests: list[str] = []
        self.fault_of: Callable[[int, str], Fault | None] = lambda _number, _request: None

    def fail(self, fault_of: Callable[[int, str], Fault | None]) -> None:
        self.requests.clear()
        self.fault_of = fault_of

    def fail_once(self, part: str, *faults: Fault) -> None:
        """Give the first request with this text a fault, and the next ones the further faults."""
        left = list(faults)

        def fault_of(_number: int, request: str) -> Fault | None:
            is_due = part in request or len(left) < len(faults)
            return left.pop(0) if left and is_due else None

        self.fail(fault_of)


@pytest.fixture
def wire(monkeypatch: pytest.MonkeyPatch) -> Wire:
    wire = Wire()
    real_send = Connection._send

    def send(self: Connection, requests: list[Request], prefix: str) -> Iterator[Answer]:
        for request in requests:

            def send_one(request: Request = request) -> Answer:
                (answer,) = real_send(self, [request], prefix)
                return answer

            line = f"{request.method} {request.target}"
            fault = wire.fault_of(len(wire.requests), line)
            wire.requests.append(line)
            answer = send_one() if fault is None else fault(send_one)
            yield answer
            if answer.status == 503:
                return

    monkeypatch.setattr(Connection, "_send", send)
    monkeypatch.setattr(connection, "_REPEAT_AFTER_S", 0.01)
    return wire


def write(release: int) -> None:
    job = {"image": f"i:{release}", "deploy": {"mode": "replicated-job"}}
    services = {"migrate": job, f"web{release}": {"image": "i"}}
    Path("compose.yml").write_text(json.dumps({"name": "shop", "services": services}))


async def shown(shop: Shop) -> tuple[int, str, int]:
    """Return the revision, and the image and the iteration of the job; nobody has the lease."""
    _, stack = await shop.api("GET", "/stacks/shop")
    _, job = await shop.api("GET", "/services/shop_migrate")
    assert "Lease" not in stack
    image = job["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
    return stack["Revision"], image, job["JobStatus"]["JobIteration"].get("Index", 0)


@pytest.mark.parametrize("fault", [lose_request, lose_response, lose_connection])
async def test_a_deployment_takes_effect_once_whichever_request_is_lost(
    shop: Shop, wire: Wire, fault: Fault
) -> None:
    write(0)
    await shop.stack(*DEPLOY, "--detach")
    _, _, first_iteration = await shown(shop)
    for release in itertools.count(1):
        write(release)
        wire.fail(lambda number, _: fault if number == release + FIRST_CONTACT else None)  # noqa: B023
        said = await shop.stack(*DEPLOY, "--detach")
        assert f"Creating service shop_web{release}" in said
        assert await shown(shop) == (release + 1, f"i:{release}", first_iteration + release)
        if release + FIRST_CONTACT >= len(wire.requests):
            break
    assert release > 10


@pytest.mark.parametrize("fault", [lose_request, lose_response, lose_connection])
async def test_a_rollback_is_not_undone_by_its_repetition(
    shop: Shop, wire: Wire, fault: Fault
) -> None:
    for release in (1, 2):
        write(release)
        await shop.stack(*DEPLOY, "--detach")
    wire.fail_once("/rollback", fault)
    await shop.stack("rollback", "--detach", "shop")
    assert (await shown(shop))[:2] == (3, "i:1")
    assert sum("/rollback" in request for request in wire.requests) == 2


async def test_a_repetition_is_refused_once_another_client_has_had_the_lease(shop: Shop) -> None:
    for release in (1, 2):
        write(release)
        await shop.stack(*DEPLOY, "--detach")
    for token in ("mine", "theirs"):
        await shop.api("POST", "/stacks/shop/lease", {"Seconds": 30, "Token": token})
        if token == "mine":
            await shop.api("POST", "/stacks/shop/rollback?request=r1", {"Lease": token})
        await shop.api("DELETE", f"/stacks/shop/lease?token={token}")
    status, answer = await shop.api("POST", "/stacks/shop/rollback?request=r1", {"Lease": "mine"})
    assert (status, "another client has had it" in answer["message"]) == (409, True)
    assert (await shown(shop))[:2] == (3, "i:1")


async def test_a_renewal_keeps_the_response_and_another_request_takes_effect(shop: Shop) -> None:
    for release in (1, 2):
        write(release)
        await shop.stack(*DEPLOY, "--detach")
    revisions = []
    for request_id in ("r1", "r1", "r2"):
        await shop.api("POST", "/stacks/shop/lease", {"Seconds": 30, "Token": "t"})
        route = f"/stacks/shop/rollback?request={request_id}"
        revisions.append((await shop.api("POST", route, {"Lease": "t"}))[1]["Revision"])
    assert revisions == [3, 3, 4]


async def test_a_deployment_outlasts_the_restart_of_its_manager(shop: Shop, wire: Wire) -> None:
    write(1)
    wire.fail_once("/deploy", lose_connection, refuse_connection, have_no_leader, have_no_leader)
    said = await shop.stack(*DEPLOY, "--detach")
    assert said.count("Waiting for the managers") == 1
    assert (await shown(shop))[:2] == (1, "i:1")


async def test_a_lasting_outage_is_waited_for_only_once(
    shop: Shop, wire: Wire, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "OUTAGE_S", 0.2)
    write(1)
    wire.fail_once("/deploy", lose_request, *[have_no_leader] * 1000)
    assert "there is no leader" in await shop.stack(*DEPLOY, "--detach", code=1)
    assert sum(request.startswith("DELETE") for request in wire.requests) == 1


@pytest.mark.parametrize("fault", [have_no_leader, refuse_connection])
async def test_nobody_waits_for_a_cluster_that_is_down_from_the_start(
    shop: Shop, wire: Wire, fault: Fault
) -> None:
    write(1)
    wire.fail(lambda *_: fault)
    for command in (DEPLOY, ("rollback", "shop"), ("ls",)):
        assert "Waiting" not in await shop.stack(*command, code=1)
    assert len(wire.requests) < 20


async def test_any_command_repeats_a_read_but_no_other_write(shop: Shop, wire: Wire) -> None:
    wire.fail_once("/services", lose_response, lose_request)
    await shop.stack("service", "ls")
    wire.fail_once("/networks/create", lose_response)
    assert "the leader disconnected" in await shop.stack("network", "create", "n", code=1)
