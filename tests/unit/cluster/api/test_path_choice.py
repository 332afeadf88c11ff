"""A service that writes to an absolute path gets the node that has files there, or is refused."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.agent.path_lookup import PathLookup
from cluster.model.messages.node_paths import FEATURE, PathsOrder, PathsReport
from stack.engine_api.host_paths import SAME_PATHS_LABEL
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.support.builders import make_node

NODES = ("h1", "h2", "h3")
ROUTES = ("/services/create", "/stacks/shop/deploy")


class Hosts:
    """A cluster whose nodes each have a directory in place of their root."""

    def __init__(self, api: HeaderClient, node: MemoryNode, top: Path) -> None:
        self.api = api
        self._node = node
        self.top = top

    def fill(self, *paths: str) -> None:
        for path in paths:
            (self.top / path).mkdir(parents=True, exist_ok=True)
            (self.top / path / "rows").touch()

    def silence(self, name: str) -> None:
        del self._node.path_lookups[name]

    async def send(self, route: str, spec: dict[str, Any]) -> int:
        body = {"Services": [{"Spec": spec}]} if route.startswith("/stacks") else spec
        return (await self.api("POST", route, body))[0]

    @property
    def homes(self) -> list[tuple[str, str]]:
        return [(one.path, one.node_id) for one in self._node.store().view().cluster.path_homes]


def lookup_below(root: Path):
    async def respond(order: PathsOrder) -> PathsReport:
        paths = tuple(f"{root}{path}" for path in order.paths)
        asked = tuple(f"{root}{path}" for path in order.maybe_filled)
        report = await PathLookup().respond(PathsOrder(paths=paths, maybe_filled=asked))
        filled = {path.removeprefix(str(root)): one for path, one in report.filled.items()}
        return replace(report, filled=filled)

    return respond


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    node = MemoryNode()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        for name in NODES:
            made = make_node(name, hostname=name, features=[FEATURE])
            await node.memory.update(lambda tx, made=made: tx.create(made))
            (tmp_path / name / "srv/db/lost+found").mkdir(parents=True)
            node.path_lookups[made.id] = lookup_below(tmp_path / name)
        yield Hosts(client, node, tmp_path)


def db(*paths: str, is_read_only=False, constraints=(), labels=None, **more) -> dict[str, Any]:
    mounts = [
        {"Type": "bind", "Source": path, "Target": path, "ReadOnly": is_read_only} for path in paths
    ]
    template = {
        "ContainerSpec": {"Image": "i:1", "Mounts": mounts},
        "Placement": {"Constraints": list(constraints)},
    }
    labels = {NAMESPACE_LABEL: "shop", **(labels or {})}
    return {"Name": "shop_db", "Labels": labels, "TaskTemplate": template, **more}


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("replicas", [1, 3])
async def test_the_only_node_with_files_is_taken(hosts: Hosts, route: str, replicas: int) -> None:
    hosts.fill("h2/srv/db/base")
    assert await hosts.send(route, db("/srv/db", Mode={"Replicated": {"Replicas": replicas}})) < 300
    assert hosts.homes == [("/srv/db", "h2")]


@pytest.mark.parametrize("route", ROUTES)
async def test_nothing_starts_empty_while_a_node_cannot_be_asked(hosts: Hosts, route: str) -> None:
    hosts.silence("h3")
    assert await hosts.send(route, db("/srv/db")) == 400
    assert await hosts.send(route, db("/srv/db", constraints=["node.hostname != h3"])) < 300


async def test_a_node_with_files_is_taken_while_another_cannot_be_asked(hosts: Hosts) -> None:
    hosts.silence("h3")
    hosts.fill("h2/srv/db")
    assert await hosts.send("/services/create", db("/srv/db")) == 201
    assert hosts.homes == [("/srv/db", "h2")]


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("other", ["h3/srv/db", "h3/srv/files"])
async def test_files_on_two_nodes_are_refused(hosts: Hosts, route: str, other: str) -> None:
    hosts.fill("h2/srv/db", other)
    assert await hosts.send(route, db("/srv/db", "/srv/files")) == 400
    assert (await hosts.api("GET", "/services"))[1] == []


async def test_a_trial_lists_the_refusal(hosts: Hosts) -> None:
    hosts.fill("h2/srv/db", "h3/srv/db")
    body = {"Services": [{"Spec": db("/srv/db")}]}
    _, answer = await hosts.api("POST", "/stacks/shop/try?nodes=true", body)
    assert [one["Name"] for one in answer["Refusals"]] == ["shop_db"]


async def test_an_update_is_refused_only_for_a_new_path(hosts: Hosts) -> None:
    async def update(spec: dict[str, Any]) -> int:
        version = (await hosts.api("GET", "/services/shop_db"))[1]["Version"]["Index"]
        return await hosts.send(f"/services/shop_db/update?version={version}", spec)

    assert await hosts.send("/services/create", db("/srv/db")) == 201
    hosts.fill("h2/srv/db", "h3/srv/db", "h2/srv/files", "h3/srv/files")
    assert await update(db("/srv/db", labels={"a": "b"})) == 200
    assert await update(db("/srv/db", "/srv/files")) == 400


async def test_a_recorded_home_decides_for_a_service_that_returns(hosts: Hosts) -> None:
    hosts.fill("h2/srv/db")
    await hosts.send("/services/create", db("/srv/db"))
    await hosts.api("DELETE", "/services/shop_db")
    hosts.fill("h3/srv/db")
    assert await hosts.send("/services/create", db("/srv/db")) == 201
    assert hosts.homes == [("/srv/db", "h2")]


@pytest.mark.parametrize(
    "spec",
    [
        db("/srv/db", constraints=["node.hostname == h3"]),
        db("/srv/db", labels={SAME_PATHS_LABEL: '["/srv/db"]'}),
        db("/srv/db", is_read_only=True),
        db("/srv/db", Mode={"Global": {}}),
        db("/etc/ssl/certs", "/var/log"),
        db("/srv/empty"),
        db("/srv/common"),
    ],
)
async def test_what_needs_no_choice_passes(hosts: Hosts, spec: dict[str, Any]) -> None:
    hosts.fill("common")
    for name in NODES:
        hosts.fill(f"{name}/srv/db", f"{name}/etc/ssl/certs", f"{name}/var/log")
        (hosts.top / name / "srv/empty").mkdir()
        (hosts.top / name / "srv/common").symlink_to(hosts.top / "common")
    assert await hosts.send("/services/create", spec) == 201
    assert hosts.homes == []
