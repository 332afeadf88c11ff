"""No rollback returns to a stop that was only a step of a command, such as that of ``-V``.

The command talks to a real API server, whose cluster is in memory.
"""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.model.nodes.node import NodeVolume
from cluster.model.services.service import ServiceSpec
from stack.cli.stacks import anonymous_data, lifecycle
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.errors import StackError
from tests.unit.stack.cli.released_shop import Shop, shop
from tools.support.builders import make_node

__all__ = ["shop"]

UP = ("deploy", "--resolve-image", "never", "--detach")
ROLLBACK = ("rollback", "shop", "--detach")


@pytest.fixture(autouse=True)
def anonymous_volume(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node reports an anonymous volume of the service. No node is there to remove it."""
    labels = anonymous_labels("shop", "shop_db", 1, "/data")
    volume = NodeVolume(name=anonymous_name("shop_db", 1, "/data"), labels=labels)
    shop.node.memory.put(replace(make_node("n1"), volumes=(volume,)))
    monkeypatch.setattr(anonymous_data, "remove_anonymous", lambda *_: None)


async def up(shop: Shop, image: str, *words: str, mode: str = "replicated", code: int = 0) -> None:
    service = {"image": image, "volumes": ["/data"], "deploy": {"mode": mode}}
    Path("compose.yml").write_text(json.dumps({"name": "shop", "services": {"db": service}}))
    await shop.stack(*UP, *words, code=code)


def spec(shop: Shop) -> ServiceSpec:
    return shop.node.memory.view().service_by_name("shop_db").spec


@pytest.mark.parametrize("mode", ["replicated", "global"])
@pytest.mark.parametrize("rollback", [ROLLBACK, ("service", "rollback", "--detach", "shop_db")])
async def test_a_rollback_returns_to_what_ran_before_the_volumes_were_renewed(
    shop: Shop, mode: str, rollback: tuple[str, ...]
) -> None:
    await up(shop, "db:1", mode=mode)
    before = spec(shop)
    await up(shop, "db:2", "-V", mode=mode)
    assert "stopped" not in await shop.stack(*rollback)
    assert spec(shop) == before


async def test_renewing_the_volumes_alone_is_no_revision(shop: Shop) -> None:
    await up(shop, "db:1")
    before = spec(shop)
    await up(shop, "db:1", "-V")
    assert "no revision before 1" in await shop.stack(*ROLLBACK, code=1)
    assert spec(shop) == before


async def test_a_failed_atomic_deployment_would_return_to_the_running_service(shop: Shop) -> None:
    await up(shop, "db:1")
    await up(shop, "db:2", "-V", "--atomic")
    assert shop.node.memory.view().stack_by_name("shop").rollout.former == 1


async def test_the_stop_of_a_command_that_failed_is_no_revision(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise StackError("the volume is in use")

    await up(shop, "db:1")
    before = spec(shop)
    monkeypatch.setattr(anonymous_data, "remove_anonymous", refuse)
    await up(shop, "db:2", "-V", code=1)
    assert spec(shop).is_stopped
    await up(shop, "db:2")
    await shop.stack(*ROLLBACK)
    assert spec(shop) == before


async def test_a_rollback_to_the_users_own_stop_says_how_to_start_the_service(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    await up(shop, "db:1")
    before = spec(shop)
    await shop.stack("stop")
    await up(shop, "db:2", "-V")
    assert "`stack start shop_db`" in await shop.stack(*ROLLBACK)
    assert spec(shop).is_stopped
    monkeypatch.setattr(lifecycle, "converge", lambda *_, **__: None)  # no node runs the task
    await shop.stack("start", "shop_db")
    assert spec(shop) == before
