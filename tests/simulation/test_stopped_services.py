"""A command that stops services returns when they run again, with the real client and leader."""

import pytest

from cluster.model.tasks.task_state import TaskState
from tests.simulation.data_hosts import Container, Host
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]

START_S = 8.0


@pytest.fixture(autouse=True)
def _slow_starts(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    advance = Host._advance
    loop = shop.cluster.loop
    due_s: dict[str, float] = {}

    async def slowly(host: Host, container: Container) -> None:
        is_starting = container.is_wanted and container.state < TaskState.RUNNING
        if is_starting and loop.time() < due_s.setdefault(container.task.id, loop.time() + START_S):
            loop.call_later(START_S, host.wake.set)
        else:
            await advance(host, container)

    monkeypatch.setattr(Host, "_advance", slowly)


def deploy(shop: Shop, **others: object) -> tuple[str, str]:
    """Deploy two services that only a second volume connects; return their node, and another."""
    volumes = {"rows": {}, "files": {}}
    shop.describe(volumes, db=["rows:/rows", "files:/files"], web=["files:/files"], **others)
    shop.deploy("--detach")
    shop.cluster.run_for(20)
    (home,) = shop.nodes("db", "web")
    return home, "h3" if home == "h2" else "h2"


def run(shop: Shop, *arguments: str) -> str:
    """Run a command, and let no time pass after it."""
    code, said = shop.cluster.type(arguments)
    assert code == 0, said
    return said


@pytest.mark.parametrize(
    "command", ["volume move shop_rows {other}", "node drain --move-volumes {home}"]
)
def test_all_services_run_when_their_data_has_moved(shop: Shop, command: str) -> None:
    home, other = deploy(shop)
    said = run(shop, *command.format(home=home, other=other).split())
    assert "Waiting for shop_db, shop_web to run again" in said
    assert len(shop.task_ids("db", "web")) == 2
    assert home not in shop.nodes("db", "web")


def test_a_service_that_was_broken_before_is_not_waited_for(shop: Shop) -> None:
    nowhere = {"placement": {"constraints": ["node.labels.absent==1"]}}
    _, other = deploy(shop, broken={"deploy": nowhere})
    said = run(shop, "volume", "move", "shop_rows", other)
    assert "shop_broken" not in said
    assert shop.nodes("db", "web") == {other}


def test_a_drain_does_not_wait_for_services_that_stay_with_their_data(shop: Shop) -> None:
    home, _ = deploy(shop)
    said = run(shop, "node", "drain", "--wait", home)
    assert "Waiting" not in said
    assert not shop.task_ids("db", "web")
