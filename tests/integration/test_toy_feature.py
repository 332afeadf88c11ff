"""A feature needs nothing but its place in the lists: a real node runs a toy, and runs without any."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from cluster.api.error_response import json_response
from cluster.api.routing import Routes
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.membership.state_dir import StateDir
from cluster.daemon.node_setup_list import NODE_SETUPS
from cluster.daemon.process import NodeProcess
from cluster.daemon.settings.config import DaemonConfig
from cluster.dispatcher.node_requests import NodeRequests
from cluster.features.interface import Feature, NodeContext, NodeSetup
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.messages.diagnosis import Finding
from cluster.model.messages.node_step import NodeStep
from tests.integration.conftest import RealEngine
from tests.unit.cluster.api.api_client import Client, client_of
from tests.unit.cluster.daemon.first_manager import initialize, is_current

ROUTES = Routes()


class Greet(NodeStep, frozen=True, kw_only=True, tag="greet"):
    name: str


class Greeter(NamedTuple):
    requests: NodeRequests


@ROUTES.add("GET", "/stackyard/toy/{name}")
async def greet_on_node(api, request):
    (node,) = api.state.nodes
    step = Greet(name=request.parameter("name"))
    return json_response(await api.node.part(Greeter).requests.ask(node, step, str, timeout_s=60))


def set_up_node(node: NodeContext) -> None:
    async def greet(step: Greet) -> str:
        return f"hello {step.name}"

    node.part(VolumeSteps).handle(plain(Greet, greet))


def findings(state, now):
    yield Finding(
        severity="warning", check="toy", node_id="", node="", text="it is a toy", remedy="play"
    )


TOY = Feature(
    name="toy",
    routes=ROUTES,
    findings=findings,
    on_manager=lambda manager: manager.add(Greeter(manager.requests)),
)


@asynccontextmanager
async def running(
    features: Sequence[Feature], setups: Sequence[NodeSetup], engine: RealEngine, top: Path
) -> AsyncIterator[Client]:
    """Run a cluster of one node with these features, until the node has reported its volumes."""
    initialize(StateDir(top / "state"))
    config = DaemonConfig(
        state_dir=top / "state",
        socket=top / "s.sock",
        run_dir=top / "run",
        engine_socket=Path(engine.socket),
        network_socket=top / "none",
    )
    node, stop = NodeProcess(config, setups, lambda: features), asyncio.Event()
    async with asyncio.timeout(200), asyncio.TaskGroup() as group:
        group.create_task(node.run(stop))
        while not await is_current(node) or any(
            one.volumes is None for one in node.replica().view().nodes
        ):
            await asyncio.sleep(0.05)
        async with client_of(config.socket) as api:
            yield api
        stop.set()


async def test_a_listed_toy_has_its_route_its_step_and_its_finding(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with running((*FEATURES, TOY), (*NODE_SETUPS, set_up_node), engine, tmp_path) as api:
        assert await api("GET", "/stackyard/toy/ann") == (200, "hello ann")
        _, found = await api("POST", "/stackyard/diagnosis")
        assert ("toy", "it is a toy") in [(one["Check"], one["Text"]) for one in found]


async def test_a_node_without_features_serves_the_core_only(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with running((), (), engine, tmp_path) as api:
        _, (node,) = await api("GET", "/nodes")
        assert node["Status"]["State"] == "ready"
        assert (await api("GET", "/stackyard/volumes"))[0] == 404
