"""`stack status` as data, also after the client of a deployment was killed."""

import json
from pathlib import Path
from typing import Any

import pytest

from stack.cli.main import run
from tests.unit.stack.cli.command_line import DEPLOY, Cli
from tests.unit.stack.engine_server import serving
from tests.unit.stack.stacks_server import StacksServer

SERVICE = {"Name": "shop_web", "Labels": {"com.docker.stack.namespace": "shop"}, "Mode": {"Replicated": {"Replicas": 0}}, "TaskTemplate": {"ContainerSpec": {"Image": "i"}}}  # fmt: skip
REVISION = {"Number": 5, "CreatedAt": "2026-01-01T00:00:01Z", "Author": "ann@ci", "Message": ""}
WATCHED = {"Revision": 5, "Former": 4, "State": "under way", "Author": "ann@ci", "Since": "2026-01-01T00:00:01Z", "Until": "2026-01-01T00:05:01Z"}  # fmt: skip
GONE_BACK = {"Revision": 5, "Former": 4, "State": "back", "Author": "ann@ci", "Since": "2026-01-01T00:00:03Z", "Failure": "failed", "Reason": "shop_web: no", "Task": "t1", "IsLeft": False, "Kept": []}  # fmt: skip
LEASE = {"Holder": "ann@ci", "Since": "2026-01-01T00:00:00Z", "Until": "2026-01-01T00:00:30Z"}


def shown(
    server: StacksServer, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> dict[str, Any]:
    server.services["s1"] = {"ID": "s1", "Version": {"Index": 1}, "Spec": SERVICE}
    with serving(server, tmp_path) as host:
        assert run(["-H", host, "status", "shop", "--format", "json"]) == 0
        said = capsys.readouterr().out
        form = "{{.name}} {{.revision.number}} {{if .lease}}{{.lease.holder}}{{end}}"
        assert run(["-H", host, "status", "shop", "--format", form]) == 0
    [row] = json.loads(said)
    holder = row["lease"]["holder"] if row["lease"] else ""
    assert capsys.readouterr().out == f"shop_web {row['revision']['number']} {holder}\n"
    return dict(row)


def test_a_running_deployment_is_shown_with_its_holder_and_deadline(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    server = StacksServer()
    server.history, server.rollouts, server.lease = [REVISION], [WATCHED], LEASE
    row = shown(server, tmp_path, capsys)
    assert (row["name"], row["phase"]) == ("shop_web", "running")
    assert row["revision"] == {
        "number": 5,
        "author": "ann@ci",
        "created_at": "2026-01-01T00:00:01Z",
        "message": "",
        "has_drifted": False,
    }
    assert row["rollout"] == {
        "revision": 5,
        "former": 4,
        "author": "ann@ci",
        "state": "under way",
        "since": "2026-01-01T00:00:01Z",
        "until": "2026-01-01T00:05:01Z",
        "failure": "",
        "reason": "",
        "task": "",
    }
    assert row["lease"] == {
        "holder": "ann@ci",
        "since": "2026-01-01T00:00:00Z",
        "until": "2026-01-01T00:00:30Z",
    }


def test_a_rolled_back_deployment_is_shown_with_the_reason(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    server = StacksServer()
    server.history, server.rollouts = [REVISION], [GONE_BACK]
    row = shown(server, tmp_path, capsys)
    assert row["rollout"]["state"] == "back"
    assert (row["rollout"]["failure"], row["rollout"]["reason"]) == ("failed", "shop_web: no")
    assert row["rollout"]["task"] == "t1"
    assert row["lease"] is None


def test_without_revisions_their_members_are_null(cli: Cli) -> None:
    cli(*DEPLOY)
    for row in json.loads(cli("status", "shop", "--format", "json")):
        assert (row["revision"], row["rollout"], row["lease"]) == (None, None, None)


def test_an_empty_name_selects_no_services(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    server = StacksServer()
    server.services["s1"] = {"ID": "s1", "Version": {"Index": 1}, "Spec": SERVICE}
    with serving(server, tmp_path) as host:
        assert run(["-H", host, "status", ""]) == 1
    assert "nothing found in stack" in capsys.readouterr().err
