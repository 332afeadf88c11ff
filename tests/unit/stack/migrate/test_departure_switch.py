"""The server looks for obstacles again before a return to Compose changes anything."""

import contextlib

import pytest

from stack.errors import StackError
from stack.features.migrate import record as migration_record
from stack.features.migrate.departure import record, survey, switch
from stack.features.migrate.project_switch import Server
from tests.unit.stack.migrate.departing import facts_of, volume
from tests.unit.stack.migrate.servers import HOST

SHOP = "{services: {db: {image: db, volumes: [data:/data]}}, volumes: {data: }}"


class Began(BaseException):
    """The first step that changes something was reached. No fallback catches this."""


@pytest.fixture
def depart(tmp_path, monkeypatch):
    """Return the stack `shop` of a cluster with some facts, up to its first change."""
    # The server has this machine's disk, and an engine with Compose and without containers.
    monkeypatch.setattr(survey, "inspect_containers", lambda _: [])
    monkeypatch.setattr(survey, "_HAS_COMPOSE", "echo yes")
    monkeypatch.setattr(survey, "_CHECK_FILE", "cat >/dev/null")
    monkeypatch.setattr(record, "RECORDS", tmp_path / "records")
    monkeypatch.setattr(migration_record, "RECORDS", tmp_path / "records")
    monkeypatch.setattr(switch, "locked_stacks", lambda *_: contextlib.nullcontext({}))
    monkeypatch.setattr(Server, "node_id", lambda _: "id-h1")

    def prepare(_):
        raise Began

    monkeypatch.setattr(switch._Switch, "prepare", prepare)

    def run(facts):
        monkeypatch.setattr(switch, "read_cluster", lambda *_, **__: facts)
        server = Server(HOST, None, None, None, ("shop",), 1)
        switch.return_stacks(server, str(tmp_path / "compose"))

    return run


def test_a_return_without_obstacles_is_recorded_before_its_first_change(depart):
    with pytest.raises(Began):
        depart(facts_of({"shop": SHOP}, [volume("shop_data")]))
    assert [unended.stacks for unended in record.unended(HOST)] == [("shop",)]


def test_files_that_have_appeared_in_the_projects_directory_stop_the_return(depart, tmp_path):
    notes = tmp_path / "compose/shop/notes.txt"
    notes.parent.mkdir(parents=True)
    notes.write_text("mine")
    with pytest.raises(StackError, match=str(notes.parent)):
        depart(facts_of({"shop": SHOP}, [volume("shop_data")]))
    assert record.unended(HOST) == []
    assert notes.read_text() == "mine"


@pytest.mark.parametrize(
    "facts",
    [
        pytest.param(facts_of({"blog": SHOP}), id="removed stack"),
        pytest.param(
            facts_of({"shop": SHOP}, [volume("shop_data", "h2", NodeState="down")]), id="lost node"
        ),
    ],
)
def test_a_change_of_the_cluster_since_the_question_stops_the_return(depart, facts):
    with pytest.raises(StackError, match="shop"):
        depart(facts)
    assert record.unended(HOST) == []
