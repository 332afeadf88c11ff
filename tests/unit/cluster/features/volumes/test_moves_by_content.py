"""What nodes report of volumes decides which ones a move takes along; the reconcilers are real."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.volumes.convert import volumes_json
from cluster.features.volumes.leader.transfers import _begin_move, _check_whole, _end_move
from cluster.features.volumes.rules import Move, plan_moves
from cluster.locality.homes import close_hold
from cluster.model.services.container import Mount
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.anonymous_volumes import UNADOPTED_LABEL
from tests.support.storage_cases import mounting, volume
from tests.unit.cluster.locality.reporting_hosts import (
    ReportingHosts,
    anonymous,
    having,
    path,
    with_files,
)


def planned(model: ReportingHosts, name: str = "data") -> Move:
    moves, refusals = plan_moves(model.state, name, model.node("b"), model.now)
    assert moves, refusals
    return moves[0]


def test_written_anonymous_volumes_move_along_and_the_projects_files_are_made_anew() -> None:
    model = ReportingHosts()
    model.deploy(with_files("db", volume("data"), path("conf")), with_files("tool", path("conf")))
    written, unwritten = anonymous("db"), anonymous("db", content="given", target="/etc/db")
    model.report("a", having("data"), having("conf", "given"), written, unwritten)
    listed = volumes_json(model.state, model.now, {})
    assert [one["Name"] for one in listed if one.get("IsRenewable")] == ["conf"]
    move = planned(model)
    assert move.names == ("data", written.name)

    model.do(lambda tx: _begin_move(tx, "data", move, "m"))
    model.report("b", having("data"), written)
    model.do(lambda tx: _check_whole(tx, move))
    model.do(lambda tx: [close_hold(tx, one.name, one.source, "m") for one in move.parts])
    model.do(lambda tx: _end_move(tx, move, "m"))
    assert model.where("db", "tool") == "bb"
    assert model.left() == [("conf", "a")]


def test_only_a_written_volume_on_the_target_is_in_the_way() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", path("data")))
    model.report("a", having("data", "written"))
    model.report("b", having("data", "given"))
    assert planned(model).names == ("data",)
    model.report("b", having("data", "written"))
    with pytest.raises(AssertionError, match="data of its own"):
        planned(model)


def test_an_anonymous_volume_that_is_still_in_its_container_refuses_the_move() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", volume("data")))
    old = anonymous("db")
    model.report("a", having("data"), replace(old, labels={**old.labels, UNADOPTED_LABEL: ""}))
    with pytest.raises(FailedPrecondition, match="stack service update --force db"):
        planned(model)


@pytest.mark.parametrize(
    ("source", "is_read_only", "holds"),
    [
        ("/srv/shop/data", False, True),
        ("/srv/shop/data/logs", True, True),
        ("/srv/shop", False, True),
        ("/srv/shop", True, False),
        ("/srv/shop/other", False, False),
    ],
)
def test_data_does_not_leave_a_directory_that_a_service_still_mounts(
    source: str, *, is_read_only: bool, holds: bool
) -> None:
    model = ReportingHosts()
    bound = Mount(type="bind", source=source, target="/data", read_only=is_read_only)
    model.deploy(mounting("db", volume("data")), mounting("old", bound))
    model.report("a", NodeVolume(name="data", directory="/srv/shop/data"))
    if holds:
        with pytest.raises(FailedPrecondition, match="service old still has a bind mount"):
            planned(model)
    else:
        assert planned(model).names == ("data",)
