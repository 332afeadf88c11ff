"""A command ends with 0 only once the proxy has its files, and the doctor sees outdated ones."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.features.proxy.deliveries import OVERDUE_NS
from cluster.model.tasks.task_state import TaskState
from cluster.runtime.log import log
from cluster.store.migrations import migrate
from cluster.store.transaction import Transaction
from stack.engine_api.proxy import MAX_PATH_PARTS
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.manual_clock import ManualClock
from tests.support.proxy_leader import allocate, leading, run_tasks, running
from tests.unit.cluster.features.proxy.proxied_projects import UP, add_nodes, spec
from tests.unit.cluster.rules.shop_project import Shop, shop

__all__ = ["shop"]
pytestmark = pytest.mark.slow

WAITING = ("deploy", "--resolve-image", "never", "--stable", "0")
TIMED_OUT = 5
OUTDATED = "the reverse proxy on added1 still serves the earlier domains"
LONGEST_DOMAIN = f"{'a' * 61}.{'b' * 61}.test"
LONGEST_PATH = f"/{'p' * 40}" * MAX_PATH_PARTS


def site(http: object) -> str:
    web = {"image": "i", "secrets": ["users"], "x-stack": {"http": http} if http else {}}
    return json.dumps({"services": {"web": web}, "secrets": {"users": {"file": "users"}}})


OPEN = site("a.test")
PROTECTED = site({"name": "a.test", "password": "users"})


def orchestrate(tx: Transaction) -> None:
    """Run the present spec of each service at once, and remove the tasks of removed services."""
    for task in list(tx.state.tasks):
        if tx.state.services.get(task.service_id) is None:
            tx.delete(task)
    for service in list(tx.state.services):
        if service.update_status is not None:
            tx.update(replace(service, update_status=None))
    run_tasks(tx)


@pytest.fixture
async def manager(
    shop: Shop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[SimpleNamespace]:
    async def keep_orchestrating() -> None:
        while True:
            await shop.node.store().update(orchestrate)
            await asyncio.sleep(0.05)

    monkeypatch.setattr(log.logger, "disabled", True)  # the commands' output has the same stream
    monkeypatch.setattr("cluster.features.proxy.routes._DELIVERY_WAIT_S", 0.05)
    monkeypatch.setattr("cluster.features.proxy.leader._LONGEST_PAUSE_S", 0.05)
    Path("users").write_text("ann:secret")
    (tmp_path / "run/task/0/routes").mkdir(parents=True)
    await shop.node.store().update(migrate)
    await add_nodes(shop, "manager")
    await shop(*UP, "--ca", "local")
    async with (
        running(keep_orchestrating()),
        leading(shop.node, tmp_path / "run", ManualClock()) as leader,
    ):
        yield leader


async def test_the_password_is_there_when_the_deployment_ends_despite_another_tasks_link(
    shop: Shop, manager: SimpleNamespace, tmp_path: Path
) -> None:
    (tmp_path / "run/other/0").mkdir(parents=True)
    (tmp_path / "run/other/0/routes").symlink_to("x" * 300)
    exchange = manager.requests.exchange

    async def slowly(*arguments: object) -> None:
        await asyncio.sleep(1)
        await exchange(*arguments)

    manager.requests.exchange = slowly
    await shop(*WAITING, file=PROTECTED)
    assert (tmp_path / "run/task/0/passwords/a.test").is_dir()


async def test_no_command_succeeds_while_the_files_cannot_be_written(
    shop: Shop, manager: SimpleNamespace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await shop(*WAITING, file=OPEN)
    await shop(*WAITING, "gone", file=site("b.test"))
    await shop(*WAITING, "bare", file=site("c.test"))
    [findings] = manager.findings
    late = manager.clock.now() + OVERDUE_NS
    assert findings(shop.state, late) == []
    Path("token").write_text(await shop.token(Allow=["http=a.test"]))
    obstacle = tmp_path / "run/task/0/new"
    obstacle.mkdir()

    with monkeypatch.context() as patch:
        patch.setattr("stack.deploy.waiting.proxy_delivery.LONGEST_WAIT_S", 0.3)
        said = await shop(*WAITING, code=TIMED_OUT, file=PROTECTED)
        assert OUTDATED in said
        assert "Is a directory" in said
        said = await shop("--token-file", "token", *WAITING, code=TIMED_OUT)
        assert OUTDATED in said
        assert "Is a directory" not in said
        for command in (
            ("wait", "shop", "--stable", "0"),
            ("service", "update", "--label-add", "a=b", "shop_web"),
            ("rollback", "shop", "--stable", "0", "--accept", "a.test"),
            ("service", "rm", "--yes", "shop_web"),
            ("rm", "--yes", "gone"),
        ):
            assert OUTDATED in await shop(*command, code=TIMED_OUT), command
        assert OUTDATED in await shop(
            *WAITING, "bare", "--accept=c.test", code=TIMED_OUT, file=site(None)
        )
        await shop(*WAITING, "unconcerned")

    assert findings(shop.state, manager.clock.now()) == []
    [found] = findings(shop.state, late)
    assert (found.severity, found.node_id) == ("error", "added1")
    assert "Is a directory" in found.text
    obstacle.rmdir()
    await shop(*WAITING, file=PROTECTED)
    assert findings(shop.state, late) == []


@pytest.mark.parametrize(
    ("settings", "status"),
    [
        ({"port": 65535, "protocol": "https", "public": True, "strip_prefix": True}, 201),
        ({"redirect": LONGEST_DOMAIN}, 201),
        ({"redirect": LONGEST_DOMAIN, "public": True}, 400),
        ({"redirect": LONGEST_DOMAIN, "strip_prefix": True}, 400),
    ],
)
@pytest.mark.usefixtures("manager")
async def test_no_route_is_too_long_for_a_file_and_so_keeps_out_another_stacks_password(
    shop: Shop, tmp_path: Path, settings: dict[str, object], status: int
) -> None:
    route = {"name": "b.test", "path": LONGEST_PATH, **settings}
    body = {**spec("long"), "Labels": {EXTENSION_LABEL: json.dumps({"http": [route]})}}
    got, _ = await shop.api("POST", "/services/create", body)
    if shop.state.service_by_name("long"):
        await shop.node.store().update(lambda tx: allocate(tx, "long"))
    await shop(*WAITING, "--timeout", "5s", file=PROTECTED)
    assert (tmp_path / "run/task/0/passwords/a.test").is_dir()
    assert got == status


async def test_a_replica_on_a_node_that_is_down_is_named_instead_of_waited_for(
    shop: Shop, manager: SimpleNamespace
) -> None:
    def lose_node(tx: Transaction) -> None:
        node = tx.state.node("added1")
        tx.update(replace(node, status=replace(node.status, state="down")))
        tx.update(replace(tx.state.tasks.get("task"), desired_state=TaskState.SHUTDOWN))

    await shop.node.store().update(lose_node)
    assert "is down" not in await shop(*WAITING, file=OPEN)
    assert "added1 is down" in await shop(*WAITING, file=PROTECTED)
