"""What is advised for the data of a manager whose loss leaves no leader."""

import pytest
from msgspec.structs import replace

from cluster.errors import NotLeader
from cluster.features.backups.rules.node_loss import Effect, LossForecast
from cluster.locality.takeover import takeover_steps
from cluster.model.nodes.node import ManagerStatus
from cluster.model.volumes.offsite import Destination, Offsite
from stack.engine_api.well_known import LOGIN_LABEL
from tests.compat.memory_node import MemoryNode
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.features.backups.backed_up_site import DATA, Site, service

FROM_LAPTOP = "`stack -H ssh://root@b cluster init --force-new-cluster`"


def site_of(managers: str) -> Site:
    """The database runs on node a, and b has its backups."""
    site = Site(service("db", DATA))
    for raft_id, name in enumerate(managers, 1):
        site.change(name, manager_status=ManagerStatus(raft_id=raft_id, addr=f"{name}:2377"))
    site.change("b", spec=replace(site.node("b").spec, labels={LOGIN_LABEL: "root@b"}))
    return site


def fate_of_data(site: Site) -> Effect:
    effects = LossForecast(site.state, site.clock.now()).effects(site.node("a"), has_images=False)
    return next(effect for effect in effects if effect.name == "shop_data")


def steps(site: Site, survivor: str, lost: str) -> str:
    return takeover_steps(site.state, site.node(survivor), [*map(site.node, lost)])


def test_the_steps_restore_the_volumes_of_the_lost_manager() -> None:
    site = site_of("ab")
    assert FROM_LAPTOP in steps(site, "b", "a")
    assert steps(site, "b", "a").endswith("`stack backup restore shop_data`")
    assert steps(site, "a", "b").endswith("`sudo stack cluster init --force-new-cluster` there")


@pytest.mark.parametrize("flaw", [{"is_damaged": True}, {"generation": 6}])
def test_the_steps_leave_out_a_volume_whose_restore_would_be_refused(flaw: dict[str, int]) -> None:
    site = site_of("ab")
    site.change("b", backups=tuple(replace(one, **flaw) for one in site.node("b").backups))
    assert "restore" not in steps(site, "b", "a")


def test_the_steps_leave_out_backups_on_lost_nodes() -> None:
    assert "restore" not in steps(site_of("abc"), "c", "ab")


def test_the_forecast_puts_the_takeover_before_the_restore() -> None:
    fate = fate_of_data(site_of("ab"))
    assert fate.text.endswith(f"First let b take over with {FROM_LAPTOP}.")
    assert fate.command == "stack backup restore shop_data"
    assert "take over" not in fate_of_data(site_of("abc")).text


def test_the_forecast_advises_no_restore_that_needs_the_only_manager() -> None:
    site = site_of("a")
    fate = fate_of_data(site)
    assert fate.command == ""
    assert fate.text.endswith("restore the volume there, and only then deploy.")
    site.record(offsite=Offsite(destination=Destination(url="s3:b"), key="key", line=0, keep={}))
    assert fate_of_data(site).command.startswith("stack backup cluster restore")


async def test_only_a_caller_without_a_token_gets_the_steps(
    manager: Client, local_node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def no_leader() -> None:
        error = NotLeader("No leader.")
        error.way_out = "Take over"
        raise error

    monkeypatch.setattr(local_node, "ensure_current", no_leader)
    shown = {"message": "No leader. Take over", "Code": "may-take-over"}
    assert await manager("GET", "/services") == (503, shown)
    headers = {"Authorization": "Bearer any"}
    async with manager.session.get("http://d/services", headers=headers) as answer:
        assert await answer.json() == {"message": "No leader.", "IsCutOff": True}
