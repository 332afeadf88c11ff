import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.api.callers.authentication import Caller
from cluster.api.context import RequestContext
from cluster.api.event_stream import ClusterEvents
from cluster.engine.client import EngineClient
from cluster.errors import InvalidArgument, NotManager, Unavailable
from cluster.model.ids import SecretId, TokenId
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.model.token import DeployToken
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore


@pytest.fixture
async def context(tmp_path: Path) -> AsyncIterator[RequestContext]:
    async with EngineClient(tmp_path / "no.sock") as engine, asyncio.TaskGroup() as group:
        yield RequestContext(
            node=(node := MemoryNode()),
            engine=engine,
            clock=(clock := ManualClock()),
            new_id=counting_ids(),
            events=ClusterEvents(node, clock),
            group=group,
        )


async def test_work_continues_after_its_client_has_disconnected(context: RequestContext) -> None:
    begun, go, done = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def work() -> None:
        begun.set()
        await go.wait()
        done.set()

    async with asyncio.TaskGroup() as group:
        client = group.create_task(context.run_to_completion(work()))
        await begun.wait()
        client.cancel()
    go.set()
    await done.wait()


async def test_results_and_errors_are_returned(context: RequestContext) -> None:
    async def succeed() -> int:
        return 7

    async def fail() -> int:
        raise InvalidArgument("no")

    assert await context.run_to_completion(succeed()) == 7
    with pytest.raises(InvalidArgument):
        await context.run_to_completion(fail())


async def test_a_cancelled_operation_is_an_error_for_the_client(
    context: RequestContext,
) -> None:
    async def work() -> None:
        raise asyncio.CancelledError

    with pytest.raises(Unavailable, match="was interrupted"):
        await context.run_to_completion(work())


async def test_a_node_outside_a_cluster_has_no_state(context: RequestContext) -> None:
    assert context.state_or_none() is None
    with pytest.raises(NotManager):
        _ = context.state


async def test_each_token_sees_its_own_part_of_the_state(context: RequestContext) -> None:
    def secret(stack: str, name: str) -> Secret:
        spec = SecretSpec(name=f"{stack}_{name}", labels={NAMESPACE_LABEL: stack})
        return Secret(id=SecretId(spec.name), meta=Meta(), spec=spec)

    def seen_by(stack: str) -> list[str]:
        token = DeployToken(id=TokenId(stack), meta=Meta(), name="ci", digest="", stacks=(stack,))
        state = context.for_request(Caller("token ci", token), "").state
        return [one.spec.name for one in state.secrets]

    assert isinstance(context.node, MemoryNode)
    store = context.node.memory = MemoryStore(secret("shop", "a"), secret("blog", "a"))
    assert [seen_by("shop"), seen_by("blog")] == [["shop_a"], ["blog_a"]]
    store.put(secret("shop", "b"))
    assert [seen_by("shop"), seen_by("blog")] == [["shop_a", "shop_b"], ["blog_a"]]
    assert len(context.state.secrets) == 3
