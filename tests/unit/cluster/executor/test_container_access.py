"""Managers can reach only the containers of a node's tasks, and nothing else of its engine."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.engine.client import EngineClient
from cluster.errors import InvalidArgument, NotFound, PermissionDenied
from cluster.executor.container_access import ContainerAccess
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.messages.container_request import ContainerRequest
from cluster.network.kernel.namespaces import inside
from stack.engine_api.well_known import TASK_ID_LABEL
from tests.support.remote_engine import CONTAINER_ID, EXEC_ID, PLAIN_ID, SmallEngine
from tools.support.identities import CLUSTER_ID

FOREIGN_ID = "12" * 32


@pytest.fixture
async def engine(tmp_path: Path) -> AsyncIterator[SmallEngine]:
    task = {TASK_ID_LABEL: "t"}
    engine = SmallEngine(
        {
            CONTAINER_ID: {**task, CLUSTER_LABEL: CLUSTER_ID},
            PLAIN_ID: {},
            FOREIGN_ID: {**task, CLUSTER_LABEL: "x" * 25},
        }
    )
    async with engine.serving(tmp_path / "engine.sock"):
        yield engine


async def nothing() -> AsyncIterator[bytes]:
    return
    yield b""


async def ask(
    tmp_path: Path, request: ContainerRequest, *forbidden: str
) -> tuple[int, dict[str, object]]:
    async with EngineClient(tmp_path / "engine.sock") as client:
        access = ContainerAccess(client, CLUSTER_ID, frozenset(forbidden), inside)
        async with access.open(request, nothing()) as answer:
            content = b"".join([chunk async for chunk in answer.chunks()])
            return answer.status, json.loads(content)


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize(
    ("method", "action", "container_id", "error"),
    [
        ("POST", "kill", PLAIN_ID, PermissionDenied),
        ("POST", "kill", FOREIGN_ID, PermissionDenied),
        ("POST", "update", CONTAINER_ID, PermissionDenied),
        ("DELETE", "", CONTAINER_ID, PermissionDenied),
        ("POST", "../create", CONTAINER_ID, PermissionDenied),
        ("POST", "kill", f"{CONTAINER_ID}/../../images", NotFound),
        ("POST", "kill", CONTAINER_ID[:12], NotFound),
        ("POST", "kill", "34" * 32, NotFound),
    ],
)
async def test_other_requests_do_not_reach_the_engine(
    tmp_path: Path, method: str, action: str, container_id: str, error: type[Exception]
) -> None:
    request = ContainerRequest(method=method, action=action, container_id=container_id)
    with pytest.raises(error):
        await ask(tmp_path, request)


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize("query", ["a b", "a\r\nX: y", "a#b", "ä"])
async def test_an_unencoded_query_is_rejected(tmp_path: Path, query: str) -> None:
    request = ContainerRequest(method="POST", action="kill", container_id=CONTAINER_ID, query=query)
    with pytest.raises(InvalidArgument, match="percent-encoded"):
        await ask(tmp_path, request)


async def test_only_commands_have_a_body(tmp_path: Path, engine: SmallEngine) -> None:
    settings = json.dumps({"Binds": ["/:/host"]}).encode()
    start = ContainerRequest(
        method="POST", action="start", container_id=CONTAINER_ID, version="1.20", body=settings
    )
    assert (await ask(tmp_path, start))[0] == 200
    assert engine.bodies[-1] == b""
    command = ContainerRequest(
        method="POST", action="exec", container_id=CONTAINER_ID, body=b'{"Cmd": ["ls"]}'
    )
    assert (await ask(tmp_path, command))[1]["Asked"] == {"Cmd": ["ls"]}


@pytest.mark.usefixtures("engine")
async def test_a_node_can_forbid_privileged_commands(tmp_path: Path) -> None:
    for body in (b'{"Privileged": true}', b'{"privileged": true}'):
        command = ContainerRequest(
            method="POST", action="exec", container_id=CONTAINER_ID, body=body
        )
        assert (await ask(tmp_path, command))[0] == 201
        with pytest.raises(PermissionDenied, match="--forbid privileged"):
            await ask(tmp_path, command, "privileged")


@pytest.mark.usefixtures("engine")
async def test_requests_that_only_read_stay_allowed(tmp_path: Path) -> None:
    top = ContainerRequest(method="GET", action="top", container_id=CONTAINER_ID)
    assert (await ask(tmp_path, top, "exec"))[0] == 200
    state = ContainerRequest(method="GET", action="json", exec_id=EXEC_ID)
    with pytest.raises(PermissionDenied, match="--forbid exec"):
        await ask(tmp_path, state, "exec")


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize(
    ("container_id", "query", "forbidden", "text"),
    [
        (CONTAINER_ID, "port=80", "exec", "--forbid exec"),
        (PLAIN_ID, "port=80", "", "does not belong to a task"),
        (CONTAINER_ID, "port=65536", "", "invalid query"),
        (CONTAINER_ID, "port=80&host=other", "", "invalid query"),
    ],
)
async def test_only_ports_of_tasks_that_may_be_entered_are_forwarded(
    tmp_path: Path, container_id: str, query: str, forbidden: str, text: str
) -> None:
    request = ContainerRequest(
        method="POST", action="port-forward", container_id=container_id, query=query
    )
    with pytest.raises((PermissionDenied, InvalidArgument), match=text):
        await ask(tmp_path, request, forbidden)
